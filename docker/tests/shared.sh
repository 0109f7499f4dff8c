# Shared by the tests of the image: a report, waits with timeouts, and cleanup.
#
# A test defines `show`, which prints diagnostics for a failure to stderr, and `clean`, which removes what the test made; and
# it keeps `step`, the name of what is being done, up to date. All its files are in `$work`.
# shellcheck shell=bash
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
image=${EMBERGRID_IMAGE:-embergrid}
# The administrator of docker/up.
unset EMBERGRID_TOKEN EMBERGRID_CA
export EMBERGRID_TOKEN_FILE=$PWD/docker/secret/admin
work=
report=
step="the start"

begin() { # begin TEST: from here on the test ends with its report, whatever happens
  report="{\"test\":\"$1\",\"ok\":false}"
  work=$(mktemp -d)
  trap finish EXIT
  trap 'exit 130' INT TERM
  note image_bytes "$(docker image inspect --format '{{.Size}}' "$image")"
  local container
  container=$(docker create "$image")
  docker cp "$container:/opt/embergrid/embergrid" "$work/embergrid"
  docker rm --volumes "$container" >/dev/null
}
finish() {
  local code=$?
  trap - EXIT
  if ((code)); then
    echo "failed at $step" >&2
    show || true
    note failed "\"$step\""
  fi
  clean || true
  if ((code)) && [[ -n ${KEEP-} ]]; then
    rm -f "$work/embergrid"
    mkdir -p "$KEEP"
    cp -r "$work/." "$KEEP/"
  fi
  rm -rf "$work"
  echo "$report"
  exit "$code"
}

note() { report=$(jq --compact-output --argjson value "$2" ".$1 = \$value" <<<"$report"); } # note KEY JSON
now_ms() { echo $(($(date +%s%N) / 1000000)); }
at() { # at ADDRESSES COMMAND...: runs the client with a timeout
  local addresses=$1
  shift
  timeout 120 "$work/embergrid" --addr "$addresses" --json "$@"
}
expect() { # expect FILTER COMMAND...: what the command prints, all its lines as one array, satisfies the filter
  local filter=$1
  shift
  "$@" >"$work/answer"
  jq --exit-status --slurp "$filter" "$work/answer" >/dev/null || { echo "not $filter: $(cat "$work/answer")" >&2; return 1; }
}
within() { # within SECONDS COMMAND...: repeats the command until it succeeds
  local give_up=$((SECONDS + $1))
  shift
  until "$@"; do
    ((SECONDS < give_up)) || { echo "timed out: $*" >&2; return 1; }
    sleep 0.1
  done
}
# A busy machine is not the image's fault: score deadlines are not under test.
patient() { sed 's/^deadline_ms = .*/deadline_ms = 60000/' "$1" >"$work/binding.toml"; } # patient BINDING
