#!/bin/sh
# Three clusters on the same three routers share one queue. Their leaders spread
# over the routers while messages flow, and each message group keeps its order.
#
#   demo.sh [FOLDER]   configuration files, instead of those beside this script
set -eu

here=$(cd "$(dirname "$0")" && pwd)
conf=${1:-$here}
# shellcheck source=examples/lib.sh
. "$here/../lib.sh"
cd "$work" # for the data directories

members() { "$bin/qdstat" -b "127.0.0.1:$pa" --cluster; }
whole() { [ "$(members | grep -c -e ' ACTIVE ' -e ' READY ')" = 9 ]; }
leaders() { members | awk '$3 == "ACTIVE" { print $2 " is led by " $1 }' | sort; }
spread() { [ "$(leaders | cut -d ' ' -f 5 | sort -u | wc -l)" -eq 3 ]; }
shards() { [ "$("$bin/qdstat" -b "127.0.0.1:$pa" --queues | grep -c '^  orders ')" = 3 ]; }

say "three routers start; each is a member of the clusters c1, c2 and c3"
start a
start b
start c
network a b c
pa=$(port a)
until_true 30 whole
until_true 30 shards
leaders

say "30 customers send orders until each router leads one cluster, which takes up to a minute"
orders=0
while [ "$orders" -lt 3 ] || ! spread; do
    orders=$((orders + 1))
    if [ "$orders" -gt 60 ]; then
        echo "the leaders have not spread" >&2
        exit 1
    fi
    "$here/orders.py" "amqp://127.0.0.1:$pa/orders" "$orders"
    sleep 2
done
leaders

say "each shard has all orders of its customers"
until_true 30 shards
table "$pa" --queues orders

say "a receiver at Router.C gets the orders of all shards"
"$python/receiver.py" "amqp://127.0.0.1:$(port c)/orders" $((30 * orders)) >"$work/received" &
receiver=$!
pids="$pids $receiver"
until_true 60 ended "$receiver"
awk '$3 != ++seen[$1] { print "out of order: " $0; failed = 1; exit 1 }
    END { if (!failed) print NR " orders received, those of each customer in order" }' "$work/received"

doctor "$pa"
