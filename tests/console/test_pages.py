"""Every page with the demo's data."""

import json
import re
import signal
import subprocess
from pathlib import Path

import pytest
from browser import LAPTOP, PHONE, route
from grid import HTML
from harness import BINARY, PATIENCE_S, ROOT, eventually
from playwright.sync_api import expect

BIG = 2**53 + 1


def expect_rounded(within, score):
    """Checks that `within` shows the score with about three digits, and with the exact value as its tooltip."""
    expect(within.locator("[title]").first).to_be_visible()
    texts = within.locator("[title]").evaluate_all("(all, score) => all.filter(one => Number(one.title) === score).map(one => one.textContent)", score)
    assert texts, f"no tooltip has {score}"
    for text in texts:
        assert re.fullmatch(r"[+−]?(0\.0*\d{3}|0\.999\d+|\d\.\d\d(e-\d+)?|[01])", text)
        assert float(text.replace("−", "-")) == pytest.approx(score, rel=5e-3)


def pages(grid):
    """The route of each page, with a text that it shows once it has its data."""
    key, card = grid.declined()
    return {
        "overview": ("", "31 healthy"),
        "live": ("live", "sampled scores"),
        "review": ("review", "Timeline of"),
        "rules": ("rules", "of the decisions change"),
        "changes": ("changes", "no pending changes that you can see"),
        "entity": (route("maps/payments/entity", column="card", value=card), "stored row"),
        "maps": ("maps", "events-in-dead"),
        "map": ("maps/payments", "10 rows"),
        "chart": (route("maps/payments", view="chart", sql="SELECT date_trunc('hour', time) AS t, count(*), avg(amount) FROM payments GROUP BY 1"), "count(*) by t"),
        "row": (route("maps/payments/row", key=key, affinity=card, change='{"amount":"12"}'), "Scored again"),
        "models": ("models", "champion"),
        "binding": ("bindings/fraud", "reference rows"),
        "connectors": (route("operate/connectors", dead="events-in"), HTML),
        "jobs": ("operate/jobs", "SET n = n + 0"),
        "nodes": ("operate/nodes", "node3"),
        "slow-writes": ("operate/slow-writes", "from all nodes"),
        "backups": ("operate/backups", "No backups are scheduled"),
        "users": ("operate/users", "Rotate token"),
        "audit": ("operate/audit", "Grid/Sql"),
    }


@pytest.mark.parametrize(("scheme", "viewport"), [("light", LAPTOP), ("dark", PHONE)], ids=["light-laptop", "dark-phone"])
def test_every_page_is_accessible_and_fits(grid, open_console, scheme, viewport):
    console = open_console(grid.nodes[1].address, color_scheme=scheme, viewport=viewport)
    console.shows("Access token")
    console.check_accessibility()
    console.log_in(grid.token)
    for path, text in pages(grid).values():
        console.go(path)
        console.shows(text)
        console.check_accessibility()
        console.check_width()
    console.go("operate/users")
    console.main.get_by_role("button", name="Add user").click()
    expect(console.dialog).to_be_visible()
    console.check_accessibility()


@pytest.mark.smoke
def test_the_overview_has_health_rates_and_lag(console):
    console.shows("all 3 nodes are up, and all 31 partitions are in sync")
    for tile in "Writes per second", "Scores per second", "Write latency (p99)":
        expect(console.card(tile).locator(".big")).to_have_text(re.compile("^[1-9]"))
    expect(console.card("Partitions").locator(".partitions i")).to_have_count(31)
    expect(console.row("Nodes", "node2")).to_contain_text(re.compile(r"up.* MiB"))
    expect(console.row("Connectors", "events-in")).to_contain_text(re.compile("running.*0 s1 dead letter"))


def test_live_follows_writes_and_its_threshold_can_be_dragged(grid, console):
    console.go("live", map="payments")
    [[newest]] = grid.sql("SELECT max(id) FROM payments")
    keys = console.row("Sampled rows", "card-").get_by_role("link")
    eventually(lambda: int(keys.first.inner_text()) > newest)

    cell = console.row("Sampled rows", "card-").first.get_by_role("cell").nth(2)
    cell.hover()
    console.shows("Paused while")
    expect_rounded(cell, float(cell.locator("[title]").get_attribute("title")))

    slider = console.page.get_by_role("slider", name="Threshold")
    box = slider.bounding_box()
    console.page.mouse.move(box["x"] + box["width"] / 2, box["y"] + 50)
    console.page.mouse.down()
    console.page.mouse.move(box["x"] + box["width"] * 0.9, box["y"] + 50, steps=3)
    console.page.mouse.up()
    console.shows("are above 0.9,")
    slider.press("ArrowLeft")
    expect(console.page).to_have_url(re.compile("threshold=0.895"))
    slider.press("Home")
    console.shows("100 % of scores are above 0,")

    console.page.get_by_role("button", name="decline").click()
    expect(console.row("Sampled rows", "approve")).to_have_count(0)
    console.row("Sampled rows", "decline").first.get_by_role("link").click()
    console.shows("Decided by the rule")


@pytest.mark.smoke
def test_a_query_is_a_table_or_a_chart_and_can_be_shared(grid, console, open_console):
    console.go("maps/payments")
    expect(console.row("Columns", "small_1h")).to_contain_text("count(*) by card over 1h, where amount < 3")
    statement = "SELECT decision, count(*) AS n FROM payments WHERE id <= 1000 GROUP BY 1 ORDER BY 1"
    console.page.get_by_label("SQL statement").fill(statement)
    console.page.keyboard.press("Control+Enter")
    (_, approved), *_ = grid.sql(statement)
    expect(console.row("Result", "approve")).to_contain_text(str(approved))
    console.page.get_by_role("button", name="Chart").click()
    console.shows("n by decision")

    other = open_console(grid.nodes[0].address)
    other.page.goto(console.page.url)
    other.log_in(grid.token)
    other.shows("n by decision", str(approved))

    console.go("maps/payments", sql="SELECT amuont FROM payments")
    expect(console.card("Query").get_by_role("alert")).to_contain_text("amount")
    console.excuse("status of 400")


@pytest.mark.smoke
def test_a_row_says_why_it_was_declined(grid, console):
    key, card = grid.declined()
    stored = grid.http(f"maps/payments/rows/{key}?affinity={card}")
    row = stored["row"]
    console.go("maps/payments")
    console.page.get_by_label("Key of a row").fill(str(key))
    console.page.keyboard.press("Enter")
    console.shows("decline", "high_risk of revision 1: fraud > 0.9", "payments, version 2")
    for place in console.main.locator(".verdict"), console.row("Events", "decline"), console.card("Stored values"):
        expect_rounded(place, row["fraud"])
    expect(console.card("Stored values")).to_contain_text(f"amount{row['amount']}".removesuffix(".0"))
    for reason in json.loads(row["why"])["reasons"]:
        expect_rounded(console.card("Reasons").get_by_role("listitem").filter(has_text=f"{reason['name']}+"), reason["contribution"])
    expect(console.card("Contribution of each feature")).to_contain_text("22 other features")
    [[events]] = grid.sql(f"SELECT count(*) FROM payments WHERE card = '{card}' AND time <= '{row['time']}'")
    expect(console.card(f"Timeline of {card}").locator(".timeline a")).to_have_count(events)

    amount = console.card("What if?").get_by_label("amount")
    amount.fill("12,5")
    amount.press("Enter")
    console.shows("amount must be a number")
    amount.fill("31.5")
    amount.press("Enter")
    expect(console.row("Stored and new result", "Scored again")).to_contain_text("31.5")
    command = console.card("What if?").locator(".command code").inner_text()
    score = json.loads(paste(grid, command + " --json"))["row"]["fraud"]
    assert score != row["fraud"]
    expect_rounded(console.row("Stored and new result", "Scored again").get_by_role("cell").nth(2), score)
    assert grid.http(f"maps/payments/rows/{key}?affinity={card}") == stored

    console.go("maps/payments/row", key=key, affinity=card, change='{"time":"2020-01-01T00:00:00Z"}')
    console.shows("does not recompute the rolling features")
    console.go("maps/payments/row", key=key, affinity=card, change='{"merchant":"1"')
    console.shows("This link is incomplete")


def test_scores_are_rounded_but_never_to_0_or_1_and_an_export_is_exact(grid, console):
    examples = {0: "0", 1: "1", 0.53662705: "0.537", 0.5: "0.500", 0.9994: "0.999", 0.99996: "0.99996", 1 - 2**-53: "0.9999999999999999"}
    examples |= {0.000012345: "0.0000123", 1.2345e-30: "1.23e-30", -2.3456: "-2.35", 999.7: "1,000", 12345.6: "12,346", "NaN": "NaN"}
    examples |= {(0.12345, 0.99996): "[0.123, 0.99996]"}
    shown = console.page.evaluate("async scores => scores.map((await import('/ui/format.js')).roundScore)", list(examples))
    assert shown == list(examples.values())

    statement = "SELECT fraud, amount FROM payments WHERE id = 1"
    [[score, amount]] = grid.sql(statement)
    console.go("maps/payments", sql=statement)
    cells = console.row("Result", "").get_by_role("cell")
    expect_rounded(cells.first, score)
    assert float(cells.last.inner_text()) == amount
    with console.page.expect_download() as download:
        console.main.get_by_role("button", name="Export CSV").click()
    assert [float(text) for text in Path(download.value.path()).read_text().split()[1].split(",")] == [score, amount]


def test_a_key_leads_to_the_right_row_or_to_a_choice(grid, console):
    grid.http("maps/events/rows", [{"id": 70, "n": 1, "note": "alone"}, {"id": 70, "__affinity": "x", "n": 2, "note": "with x"}])
    console.go("maps/events", sql="SELECT n AS id FROM events WHERE note = 'with x'")
    expect(console.row("Result", "2")).to_be_visible()
    expect(console.row("Result", "2").get_by_role("link")).to_have_count(0)
    console.go("maps/events/row", key=70)
    console.card("Choose the affinity").get_by_role("link", name="x").click()
    expect(console.card("Stored values")).to_contain_text("with x")


def test_charts_keep_all_labels_and_survive_numbers_that_floats_cannot_tell_apart(console):
    console.go("maps/payments", view="chart", sql="SELECT country, decision, count(*) FROM payments GROUP BY 1, 2")
    console.shows("count(*) by country, decision", "DE, approve")
    console.go("maps/payments", view="chart", sql="SELECT 1e17 + 16 * id AS x, amount FROM payments WHERE id < 4")
    expect(console.card("Query").locator(".bars li")).to_have_count(3)


def test_live_has_the_scores_that_follow_their_writes(empty, open_console):
    empty.run("map", "create", "screening", "--schema", "cluster/screening.schema.toml")
    empty.run("model", "deploy", "breast-cancer", "models/breast-cancer/1", "--alias", "champion")
    binding = empty.directory / "binding.toml"
    binding.write_text((ROOT / "cluster/screening.binding.toml").read_text().replace('"sync"', '"async"'))
    empty.run("binding", "apply", binding)
    console = open_console(empty.nodes[0].address)
    console.go("live")
    console.shows("No scores since")

    def load_and_look():
        # One burst can fall between two samples.
        empty.run("map", "load", "screening", "models/breast-cancer/data.csv", "--key", "id")
        expect(console.main).to_contain_text("sampled scores", timeout=3000)

    eventually(load_and_look)


def paste(grid, command):
    """Runs a command as the page shows it, and returns its output."""
    environment = grid.environment()
    environment["PATH"] = f"{Path(BINARY).parent}:{environment['PATH']}"
    done = subprocess.run(["bash", "-c", command], capture_output=True, text=True, cwd=ROOT, env=environment, timeout=PATIENCE_S)
    assert done.returncode == 0, (command, done.stderr)
    return done.stdout


def test_the_command_of_every_page_runs(grid, console):
    for path, text in pages(grid).values():
        console.go(path)
        console.shows(text)
        commands = console.card("Equivalent commands").locator(".command code").all_inner_texts()
        assert commands, path
        for command in commands:
            assert paste(grid, command + (" --limit 1" if " subscribe " in command else ""))


def test_integers_beyond_2_to_the_53_are_shown_and_sent_exactly(grid, console):
    grid.http("maps/events/rows", [{"id": -BIG, "n": BIG, "note": None}])
    console.go("maps/events", sql="SELECT id, n FROM events WHERE id < 0")
    console.row("Result", str(BIG)).get_by_role("link", name=str(-BIG)).click()
    expect(console.card("Stored values")).to_contain_text(f"n{BIG}")
    assert str(BIG) in paste(grid, console.card("Equivalent commands").locator(".command code").first.inner_text())
    # As a float, this odd number would be even.
    console.card("What if?").get_by_label("n", exact=True).fill(str(BIG + 2))
    console.page.keyboard.press("Enter")
    expect(console.row("Stored and new result", "Scored again")).to_contain_text(f"odd{BIG + 2}")


def test_lists_are_shown_and_can_be_changed(empty, open_console, tmp_path):
    (tmp_path / "users.toml").write_text("""format = 1
        [map.users]
        key = { name = "id", type = "i64" }
        columns = [{ name = "seen", type = "list<i64>" }, { name = "tags", type = "list<str>" }]
        scores = [{ name = "tier", type = "str" }]
        [binding.tier]
        map = "users"
        decision = { column = "tier", rules = [{ name = "any", when = "tags IS NOT NULL", then = "gold" }], otherwise = "new", fallback = "new" }""")
    empty.run("apply", "-f", tmp_path / "users.toml")
    empty.http("maps/users/rows", [{"id": 1, "seen": [7, BIG], "tags": ["a"]}])
    console = open_console(empty.nodes[0].address)
    console.go("maps/users/row", key="1")
    expect(console.card("Stored values")).to_contain_text(f"[7,{BIG}]")
    console.card("What if?").get_by_label("seen", exact=True).fill(f"[{BIG + 2}]")
    console.page.keyboard.press("Enter")
    expect(console.row("Stored and new result", "Scored again")).to_contain_text(f"[{BIG + 2}]")


def test_an_empty_grid_shows_how_to_begin(empty, open_console):
    console = open_console(empty.nodes[0].address)
    for path, text in [
        ("live", "no maps yet"),
        ("maps", "no maps yet"),
        ("models", "No model is deployed"),
        ("operate", "no sources or sinks"),
        ("operate/jobs", "No job"),
        ("operate/users", "no users"),
        ("maps/absent/row?key=1", "There is no map absent"),
        ("nowhere", "Page not found"),
        ("", "This cluster has no maps yet"),
    ]:
        console.go(path)
        console.shows(text)
    console.check_accessibility()
    for command in console.card("This cluster has no maps yet").locator(".command code").all_inner_texts():
        paste(empty, command.replace("payments.csv", str(empty.directory / "payments.csv")).replace("10000", "100"))
    expect(console.row("Maps", "payments")).to_contain_text("100")


@pytest.mark.smoke
def test_the_demo_serves_its_console(open_console):
    command = [BINARY, "--json", "demo", "--serve", "--port", "0", "--rate", "60"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as demo:
        try:
            served = json.loads(demo.stdout.readline())
            assert served["console"] == f"http://{served['addr']}/ui"
            console = open_console(served["addr"])
            console.shows("all 3 nodes are up")
            console.shows("Decisions of fraud")
            console.go("review", outcome="approve")
            console.shows("is_fraud")
            console.go("bindings/fraud")
            console.shows("fraud > 0.7 changed", "of the decisions change")
            console.go("maps/payments")
            # A debug build keeps 18,000 payments.
            console.shows("Time to live (TTL)5m")
            console.page.goto("about:blank")
            demo.send_signal(signal.SIGINT)
            assert demo.wait(PATIENCE_S) == 0
        finally:
            demo.kill()
