# Drains the nodes that a lower `replicaCount` is about to stop. Their pods cannot do it: to a pod a scale-down looks like a
# restart, and several stop at once.
# shellcheck shell=bash

# Prints the id and the name of each node that has to leave and is not drained yet. A pod that never joined has no node.
# The image has no jq. A node's object begins with its id; its other fields may have any order.
undrained() {
  embergrid --json cluster status | sed 's/{"id":/\n&/g' | grep '^{"id":' |
    awk -v prefix="$STATEFUL_SET-" -v replicas="$REPLICAS" '
      function text(key) {
        if (match($0, "\"" key "\":\"[^\"]*")) return substr($0, RSTART + length(key) + 4, RLENGTH - length(key) - 4)
        print "a node in `embergrid cluster status` has no " key > "/dev/stderr"
        exit 1
      }
      { name = text("name"); state = text("state") }
      index(name, prefix) == 1 && substr(name, length(prefix) + 1) + 0 >= replicas && state != "drained" && state != "left" { print text("id"), name }'
}

# All at once, so that no replica moves to a node that leaves next. The next status tells whether it has worked.
drain() { # drain NODES
  local id
  for id in $(echo "$1" | cut -d' ' -f1); do
    timeout 10 embergrid cluster drain "$id" &
  done
  wait
}

# The nodes are drained, and the others have their rows.
is_done() {
  leaving=$(undrained) && [[ -z $leaving ]] && embergrid --json cluster status | grep '"unavailable":0,' >/dev/null
}

give_up() {
  embergrid cluster status || true
  echo "The drain has not finished within $TIMEOUT s, so no pod was removed. The nodes go on draining."
  echo "To continue, repeat the command. If the nodes that stay are near their memory limit, first remove rows or raise it."
  echo "To cancel, delete the pods from $STATEFUL_SET-$REPLICAS on, one at a time: a node that restarts takes replicas again."
  exit 1
}

# Any other upgrade must not depend on the cluster: it may be the one that repairs it.
api '200 404' GET "/apis/apps/v1/namespaces/$NAMESPACE/statefulsets/$STATEFUL_SET/scale"
running=$(field replicas)
if ((${running:-0} <= REPLICAS)); then
  echo "no node leaves"
  exit
fi

echo "scaling down from $running to $REPLICAS nodes"
until is_done; do
  ((SECONDS < TIMEOUT)) || give_up
  drain "$leaving"
  sleep 1
done
echo "the nodes that leave are drained"
