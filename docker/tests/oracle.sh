# Checks after the load has ended: the rows are read back from the cluster, and compared with what was sent.
#
# In `$work`: `header`, the columns of a payment; `stream/` and `visits/`, the batches that were to be sent; `stream.fed`,
# `stream.loaded` and `visits.done`, their outcomes; NAME.condition and NAME.events of each subscriber.
# `addresses` are those of the nodes, and `everywhere` is their list.
# shellcheck shell=bash disable=SC2154

export LC_ALL=C # one order for sort, comm and join

sent() { # every payment that was acknowledged, as CSV; and how many, as `acknowledged`
  local batches=()
  mapfile -t batches <"$work/stream.fed"
  rows_of "${batches[@]}" >"$work/stream.csv"
  # The long-lived client has had every line acknowledged.
  expect ".[0] | .read == $(($(wc -l <"$work/stream.csv") - 1)) and .acknowledged == .read and .skipped == 0" cat "$work/stream.loaded"
  mapfile -t batches < <(cut -d' ' -f1 "$work/visits.done")
  cat "$work/stream.csv" "${batches[@]}" >"$work/sent.csv"
  note acknowledged $(($(wc -l <"$work/sent.csv") - 1))
}

# Rows in a canonical form, one per line: the key, a tab, the columns in order. Adding zero normalises the formatting of numbers.
# An f32 is rounded to its 24 bits, since it can have two shortest decimal forms: 128.01562 and 128.01563 are the same one.
canonical() { # canonical FILTER [JQ_OPTION..]: FILTER makes `[key, [cells]]` of each input
  local filter=$1
  shift
  jq --raw-output "$@" --arg header "$(cat "$work/header")" \
    --arg singles "$(sed -n 's/.*name = "\(.*\)", type = "f32".*/\1/p' cluster/payments-precomputed.schema.toml)" '
    ($header | split(",")[1:]) as $columns
    | ($singles | split("\n")) as $singles
    | def f32: frexp as [$fraction, $exponent] | ldexp($fraction * 16777216 | round; $exponent - 24);
      def cell($column): if type != "number" then . elif $singles | index([$column]) then f32 else . + 0 end;
    '"$filter"' | .[1] as $cells
    | "\(.[0])\t\([$cells | keys[] as $at | .[$at] | cell($columns[$at])] | tojson)"' | sort
}
sent_rows() {
  tail -n +2 "$1" | canonical '
    def value: if . == "" then null elif . == "true" then true elif . == "false" then false else (tonumber? // .) end;
    split(",") | [.[0], (.[1:] | map(value))]' --raw-input
}
stored_rows() {
  # shellcheck disable=SC2016 # a variable of jq
  canonical '
    def epoch_ms: (.[:19] + "Z" | fromdateiso8601) * 1000 + (.[19:] | rtrimstr("Z") | "0" + . | tonumber * 1000 | round);
    .row.time |= epoch_ms | [.key, [.row[$columns[]]]]' <"$1"
}

check_rows() { # every acknowledged row is there, as it was sent, with the score that the model gives it here
  sent
  at "$everywhere" map query payments --where '__key > 0' >"$work/stored.json"
  expect ".[0].size == $(wc -l <"$work/stored.json")" at "$everywhere" map size payments
  sent_rows "$work/sent.csv" >"$work/sent.rows"
  stored_rows "$work/stored.json" >"$work/stored.rows"
  cut -f1 "$work/sent.rows" >"$work/sent.keys"
  cut -f1 "$work/stored.rows" >"$work/stored.keys"
  comm -23 "$work/sent.keys" "$work/stored.keys" >"$work/lost"
  comm -23 "$work/sent.rows" "$work/stored.rows" | cut -f1 | comm -23 - "$work/lost" >"$work/wrong.rows"

  "$work/embergrid" --json model run models/payments/1 --input "$work/sent.csv" |
    jq '.outputs.probabilities[1]' >"$work/scores"
  paste <(tail -n +2 "$work/sent.csv" | cut -d, -f1) "$work/scores" | sort >"$work/sent.scores"
  jq --raw-output '"\(.key)\t\(.row.fraud)"' "$work/stored.json" | sort >"$work/stored.scores"
  # The last digit may differ: batches of another size add up in another order.
  join "$work/sent.scores" "$work/stored.scores" |
    awk '{ d = $2 - $3 } $3 == "null" || d > 1e-6 || d < -1e-6' >"$work/wrong.scores"
  note lost "$(wc -l <"$work/lost")"
  note wrong_rows "$(wc -l <"$work/wrong.rows")"
  note wrong_scores "$(wc -l <"$work/wrong.scores")"
}

check_nodes() { # whichever node is asked, the answer is the same
  local address
  sort "$work/stored.json" >"$work/stored.sorted"
  for address in "${addresses[@]}"; do
    at "$address" map query payments --where '__key > 0' | sort | cmp - "$work/stored.sorted"
    expect '.[0].row.fraud != null' at "$address" map get payments "$(head -1 "$work/sent.keys")"
  done
}

keys_of() { # keys_of EVENT FILE; not with jq, because most of an event is its token
  sed -n "s/^{\"event\":\"$1\",\"key\":\([0-9]*\),.*/\1/p" "$2" | sort
}
check_watch() { # check_watch NAME: every matching row has arrived exactly once
  local name=$1
  keys_of added "$work/$name.events" >"$work/$name.added"
  keys_of snapshot "$work/$name.events" | sort --unique - "$work/$name.added" >"$work/$name.seen"
  comm -23 "$work/$name.true" "$work/$name.seen" >"$work/$name.missed"
  comm -13 "$work/$name.true" "$work/$name.seen" >"$work/$name.untrue"
  uniq --repeated "$work/$name.added" >"$work/$name.twice"
  note "$name" "{
    \"added\": $(wc -l <"$work/$name.added"),
    \"missed\": $(wc -l <"$work/$name.missed"),
    \"twice\": $(wc -l <"$work/$name.twice"),
    \"untrue\": $(wc -l <"$work/$name.untrue"),
    \"overruns\": $(grep --count '"event":"overrun"' "$work/$name.events" || true)
  }"
}
# A subscriber lags behind: wait until it has all events, and a little longer to catch unexpected ones.
is_told() { (($(grep --count '"event":"added"' "$work/$1.events") >= $(wc -l <"$work/$1.true"))); }
settle() { # settle NAME
  at "$everywhere" map query payments --where "$(cat "$work/$1.condition")" | jq .key | sort >"$work/$1.true"
  [[ -s $work/$1.true ]]
  within 60 is_told "$1" || true # events that have not arrived count as missed
}
