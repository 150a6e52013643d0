# shellcheck shell=sh
# Runs before an upgrade or a rollback: removes the members whose pods have an ordinal of COUNT or more.
# It fails while another member is down, because the StatefulSet would stop the last pod regardless of the earlier ones.
#
# CHANGE is upgrade, rollback, repair, or template: tools that apply helm template also run this before the installation.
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

refuse() {
    echo "$1, so stopping another node could stop the cluster. Start or replace that member first." >&2
    echo "If this change is the repair, run helm upgrade with a new value of repair: --set repair=$(date +%s)" >&2
    if [ "$CHANGE" = rollback ]; then
        echo "Before an upgrade, run: kubectl delete secret -l owner=helm,name=$RELEASE,status=pending-rollback" >&2
    fi
    exit 1
}

# is_up ORDINAL NAME: whether this member replies in its pod.
is_up() { [ "$(marline cli --timeout 5 -h "$NAME-$1.$DOMAIN:8001" cluster myid)" = "$2" ]; }

has_pods() {
    for ordinal in $(seq 0 $((COUNT - 1))); do
        if getent hosts "$NAME-$ordinal.$DOMAIN" > /dev/null; then return 0; fi
    done
    return 1
}

if ! map="$(latest_map)"; then
    if getent hosts "$NAME-$COUNT.$DOMAIN" > /dev/null; then
        echo "$NAME-$COUNT cannot leave, because no member replies: repair the cluster, or keep nodes.count" >&2
        exit 1
    fi
    if [ "$CHANGE" = repair ] || { [ "$CHANGE" = template ] && ! has_pods; }; then exit 0; fi
    # The Secret may have a new password, which the nodes get only by this change. CLUSTER ID needs no login.
    unset MARLINE_USER MARLINE_PASSWORD_FILE
    for ordinal in $(seq 0 $((COUNT - 1))); do
        marline cli --timeout 5 -h "$NAME-$ordinal.$DOMAIN:8001" cluster id || refuse "$NAME-$ordinal is down"
    done
    exit 0
fi

members="$(echo "$map" | tr ' ' '\n' | grep : | sort -rn)" undoes_failure=""
for member in $members; do
    ordinal="${member%:*}" id="${member#*:}"
    if [ "$CHANGE" = repair ] || [ "$ordinal" -ge "$COUNT" ] || is_up "$ordinal" "$id"; then continue; fi
    # A failed upgrade stalls at the last pod. The StatefulSet stops no other one until that is ready.
    if [ "$CHANGE" != rollback ] || [ "$ordinal" -ne $((COUNT - 1)) ]; then refuse "$NAME-$ordinal is down"; fi
    undoes_failure=yes
done

for member in $members; do
    ordinal="${member%:*}" id="${member#*:}"
    [ "$ordinal" -ge "$COUNT" ] || break
    if is_up "$ordinal" "$id"; then
        marline leave "$NAME-$ordinal.$DOMAIN:8001"
        continue
    fi
    echo "$NAME-$ordinal is down, so the other members remove it"
    marline cli --timeout 60 -h "$FIRST_NODES" cluster forget "$id"
    until map="$(latest_map)" && ! echo "$map" | grep -qF ":$id"; do sleep 1; done
done

if [ "$CHANGE" != repair ] && [ -z "$undoes_failure" ]; then
    marline cli -h "$FIRST_NODES" --cluster --wait 240 || refuse "a member has not caught up"
fi
