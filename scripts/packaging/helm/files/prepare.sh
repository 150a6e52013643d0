# shellcheck shell=sh
# Runs before the node of a new pod: writes the file of users, and prepares the data directory.
# It deletes no data. A directory that the cluster does not use is renamed, and stays until `recover clean`.
set -eu
umask 077

# user NAME RULES
user() {
    password="$(head -n 1 "/secrets/$1-password" | tr -d '\r')"
    case "$password" in
        "" | *[!!-~]*) echo "$1-password of the Secret must be ASCII without blanks, and not empty" >&2; exit 1 ;;
    esac
    printf 'user %s on >%s %s\n' "$1" "$password" "$2"
}

{
    echo "user default off"
    user admin '~* &* +@all'
    user app "$APP_RULES"
    user backup '+backup +info +cluster|map +cluster|myid +repl|status'
    user monitor '+ping +info +cluster|slots'
} > /users/users

# field NAME: its value in the cluster map or the identity on standard input.
field() { grep -aoE "$1 [0-9a-f]+$" | head -n 1 | cut -d ' ' -f 2; }

# Whether a member has a map of this volume's cluster that is not older than the volume's, and lacks its node.
# Only the name identifies a node: a volume may start in a pod with another address.
has_left() {
    name="$(field node < "$MARLINE_DATA/identity")"
    # The node repairs a damaged identity.
    [ "${#name}" -eq 40 ] || return 1
    cluster="$(field cluster < "$MARLINE_DATA/map")"
    epoch="$(field epoch < "$MARLINE_DATA/map")"
    for node in $(echo "$FIRST_NODES" | tr , ' '); do
        map="$(marline cli --timeout 2 -h "$node" cluster map 2> /dev/null)" || continue
        if [ "$(printf '%s\n' "$map" | field cluster)" = "$cluster" ] && [ "$(printf '%s\n' "$map" | field epoch)" -ge "$epoch" ]; then
            # shellcheck disable=SC2251 # the status is returned
            ! printf '%s\n' "$map" | grep -qE "^node [0-9]+ $name "
            return
        fi
    done
    return 1
}

# Keeps a former member from starting after a recovery or a restore.
set_aside_if_former() {
    [ -s /recovery/generation ] || return 0
    generation="$(cat /recovery/generation)" own=0
    if [ -s /data/generation ]; then own="$(cat /data/generation)"; fi
    [ "$own" -lt "$generation" ] || return 0
    if [ -e "$MARLINE_DATA" ]; then
        echo "the cluster of this volume was replaced; its directory is now /data/former-$generation"
        mv -T "$MARLINE_DATA" "/data/former-$generation"
        sync /data
    fi
    echo "$generation" > /data/generation
    sync /data/generation /data
}

# The first process of a container ignores signals without a handler.
trap 'exit 143' TERM
set_aside_if_former
if [ -s /recovery/stopped ]; then
    echo "the node is stopped until recover apply, recover restore or recover cancel"
    touch /users/waiting
    while [ -s /recovery/stopped ]; do sleep 1; done
    rm /users/waiting
    set_aside_if_former
fi

if [ -e /data/recover ]; then
    # Scripts for version 1.0 of the chart request the recovery of a single node with this file.
    # If the recovery fails, the next attempt starts the unchanged node.
    rm /data/recover
    marline recover "$MARLINE_DATA"
elif [ -e "$MARLINE_DATA/map" ] && [ -e "$MARLINE_DATA/identity" ] && has_left; then
    former="/data/former-$(date +%s)"
    echo "the node of this volume has left its cluster; its directory is now $former, and a new node joins"
    mv -T "$MARLINE_DATA" "$former"
    sync /data
fi
