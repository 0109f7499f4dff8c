"""The map `payments` in several variants, for the benches that compare builds."""

from nodes import ROOT

SCORE = '{ name = "fraud", type = "f32" }'
DECISION_COLUMNS = ', { name = "decision", type = "str" }, { name = "rule", type = "str" }'
AMOUNTS = ["amount", "sum_1h", "sum_24h", "sum_7d", "max_7d"]
#: Almost every payment passes all of them.
RULES = [f"fraud > 0.99 and {AMOUNTS[at % 5]} > {500 + at} or {AMOUNTS[(at + 1) % 5]} > {20_000 + at}" for at in range(20)]
DECISION = """
[binding.fraud.decision]
column = "decision"
rule_column = "rule"
otherwise = "approve"
fallback = "review"
""" + "".join(f'[[binding.fraud.decision.rules]]\nname = "r{at}"\nwhen = "{rule}"\nthen = "decline"\n' for at, rule in enumerate(RULES))


def serve_payments(cluster, parts, sizes, deadline_ms):
    """Serves scored payments with some of the `parts` "rolling", "context" (which needs "rolling") and "rules". Without rolling
    features, rows carry all inputs of the model.

    Returns a CSV file of each size, in the order of time: a payment that is written twice would be no event."""
    whole = cluster.directory / "payments.csv"
    cluster.run("demo", "--write-payments", whole, "--rows", sum(sizes), *([] if "rolling" in parts else ["--precomputed"]))
    header, *lines = whole.read_text().splitlines(keepends=True)
    definitions = "benches/payments/scored" if "rolling" in parts else "cluster/payments-precomputed"
    schema, binding = ((ROOT / f"{definitions}.{kind}.toml").read_text() for kind in ("schema", "binding"))
    if "context" in parts:
        schema += (ROOT / "benches/payments/context.toml").read_text()
        load_customers(cluster, sorted({line.split(",")[1] for line in lines}))
    if "rules" in parts:
        schema, binding = schema.replace(SCORE, SCORE + DECISION_COLUMNS), binding + DECISION
    (cluster.directory / "variant.schema.toml").write_text(schema)
    (cluster.directory / "variant.binding.toml").write_text(binding)
    cluster.serve("payments", "payments", cluster.directory / "variant", deadline_ms)
    files = [whole.with_stem(f"payments-{run}") for run in range(len(sizes))]
    for file, size in zip(files, sizes):
        file.write_text(header + "".join(lines[:size]))
        del lines[:size]
    return files


def load_customers(cluster, cards):
    file = cluster.directory / "customers.csv"
    file.write_text("card,age_days\n" + "".join(f"{card},{age % 2_000}\n" for age, card in enumerate(cards)))
    cluster.run("map", "create", "customers", "--schema", ROOT / "benches/payments/customers.schema.toml")
    cluster.run("map", "load", "customers", file)


def write_payments(cluster, file, rows, batch):
    """Writes the payments of a file with one caller."""
    report = cluster.bench("score", "--map", "payments", "--key", "id", "--rows", file, "--callers", 1, "--batch", batch, "--requests", rows)
    if report["errors"]:
        raise SystemExit(f"{report['errors']} writes have failed")
