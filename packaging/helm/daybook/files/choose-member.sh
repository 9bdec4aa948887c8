# The beginning of the script of each Job. The image has only sh, curl and daybook.
set -euf

# Points the command line to a ready member among HOSTS. The Service is not used, because it could lead each request of a
# backup to another member.
choose_member() {
    for host in $HOSTS; do
        export DAYBOOK_HTTP="$host:2113"
        if curl --fail --silent --show-error --max-time 10 --cacert "$DAYBOOK_CA" "https://$DAYBOOK_HTTP/readyz" >/dev/null; then
            return
        fi
    done
    echo "no member is ready" >&2
    return 1
}
