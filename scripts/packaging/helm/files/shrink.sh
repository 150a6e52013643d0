# shellcheck shell=sh
# Runs before an upgrade or a rollback: removes the members whose pods have an ordinal of COUNT or more.
set -eu

# One line for each of the first nodes that replies: `cluster ID epoch N`, then `ORDINAL:NAME` for each member.
maps() {
    for node in $(echo "$FIRST_NODES" | tr , ' '); do
        marline cli --timeout 5 -h "$node" cluster map \
            | sed -nE "/^(cluster|epoch) /p; s/^node [0-9]+ ([0-9a-f]+) $NAME-([0-9]+)\..*/\2:\1/p" | paste -sd ' '
    done
}

# Prints the line with the latest epoch, because a node may be out of date. Fails if there is none.
latest_map() {
    maps | sort -k 4,4n | tail -n 1 | grep .
}

if ! map="$(latest_map)"; then
    if getent hosts "$NAME-$COUNT.$DOMAIN" > /dev/null; then
        echo "$NAME-$COUNT cannot leave, because no member replies: repair the cluster, or keep nodes.count" >&2
        exit 1
    fi
    # The upgrade may be the repair.
    echo "no member replies, and no pod has to leave"
    exit 0
fi

for member in $(echo "$map" | tr ' ' '\n' | grep : | sort -rn); do
    ordinal="${member%:*}" id="${member#*:}"
    [ "$ordinal" -ge "$COUNT" ] || break
    node="$NAME-$ordinal.$DOMAIN:8001"
    if [ "$(marline cli --timeout 5 -h "$node" cluster myid)" = "$id" ]; then
        marline leave "$node"
        continue
    fi
    echo "$NAME-$ordinal is down, so the other members remove it"
    marline cli --timeout 60 -h "$FIRST_NODES" cluster forget "$id"
    until map="$(latest_map)" && ! echo "$map" | grep -qF ":$id"; do sleep 1; done
done
