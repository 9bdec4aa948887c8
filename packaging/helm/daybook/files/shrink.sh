# Removes the members whose pods this upgrade will delete. Otherwise they would still count as voters, and a data shard
# could lose two of its three replicas at once.

# Whether the member with the cluster address $1 is beyond the new size of its StatefulSet. Those of another region are not.
is_surplus() {
    pod=${1%%.*}
    [ "$1" = "$pod.$DOMAIN:2114" ] || [ "$1" = "$pod.$EXTERNAL_DOMAIN:2114" ] || return 1
    case ${pod%-*} in
    "$RELEASE") [ "${pod##*-}" -ge "$MEMBERS" ] ;;
    "$RELEASE-serving") [ "${pod##*-}" -ge "$SERVING_MEMBERS" ] ;;
    *) return 1 ;;
    esac
}

# Whether the pod $1 has a name in DNS. The status 6 of curl means that it has none.
exists() {
    result=0
    curl --silent --max-time 10 "https://$1.$DOMAIN:2113" >/dev/null || result=$?
    [ "$result" != 6 ]
}

if ! choose_member || ! members=$(daybook cluster status); then
    # An upgrade can be the repair of a cluster that is down, so it is refused only if it deletes a pod.
    if exists "$RELEASE-$MEMBERS" || exists "$RELEASE-serving-$SERVING_MEMBERS"; then
        echo "members must be removed first, but the cluster does not answer; repair it before you lower their number" >&2
        exit 1
    fi
    echo "the cluster does not answer, but this upgrade deletes no pod"
    exit 0
fi

# The table of members ends at the first empty line.
echo "$members" | while read -r node columns && [ -n "$node" ]; do
    for column in $columns; do
        if is_surplus "$column"; then
            daybook cluster remove "$node"
        fi
    done
done
