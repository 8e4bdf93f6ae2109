#!/bin/sh
# Three shops run from one shared file. One sells through an outage, and then
# receives the prices and the change of that file that were published meanwhile.
#
#   demo.sh [FOLDER]   configuration files, instead of those beside this script
set -eu

here=$(cd "$(dirname "$0")" && pwd)
conf=${1:-$here}
# shellcheck source=examples/lib.sh
. "$here/../lib.sh"
cd "$work" # for the data directories, and the shared file
cp "$conf/network.conf" .

# start_shop ID: like start, with the file that all shops have
start_shop() {
    : >"$work/$1.log"
    SHOP=$1 "$bin/qdrouterd" --expand-env -c "$conf/router-shop/qdrouterd.conf" >"$work/$1.log" 2>&1 &
    started=$!
    pids="$pids $started"
    until_true 20 listens "$1"
}

# at ROUTER ARGUMENT...: qdmanage at that router
at() {
    router=$1
    shift
    "$bin/qdmanage" -b "127.0.0.1:$(port "$router")" --timeout 30 "$@"
}

why() { "$bin/qdstat" -b "127.0.0.1:$(port shop1)" --why shop1.sales | grep 'cannot forward'; }
rollout() { "$bin/qdstat" -b "127.0.0.1:$(port centre)" --rollout; }
rollout_has() { rollout | grep -q "$1"; }

# show_rollout TEXT: the routers' serials, as soon as they include TEXT
show_rollout() {
    until_true 30 rollout_has "$1"
    rollout
}

say "the centre and three shops start; the shops fetch the shared file"
start centre
centre=$started
until_true 20 listens centre
start_shop shop1
shop1=$started
start_shop shop2
start_shop shop3
show_rollout "serial 1: 4 routers"

say "a sale at each shop reaches the centre"
for shop in shop1 shop2 shop3; do at "$shop" send "$shop.sales" "first sale of $shop"; done
at centre receive sales --count 3

say "shop1 loses its link, and continues to sell"
at shop1 delete --type connector --name uplink
at shop1 send shop1.sales "sale 2" "sale 3" "sale 4"
until_true 30 why
why

say "meanwhile the centre publishes new prices, which the other shops get at once"
at centre send prices "price of tea: 3.20" --properties '{"article": "tea"}'
at centre send prices "price of milk: 1.10" --properties '{"article": "milk"}'
for shop in shop2 shop3; do at "$shop" receive "$shop.prices" --count 2; done

say "the centre gives every shop a queue for returns, in serial 2 of the shared file"
sed 's/serial: 1/serial: 2/' "$conf/network.conf" >network.conf
cat >>network.conf <<'END'
queue { routers: shop*; name: ${router}.returns; forwardTo: returns }
queue { routers: centre; name: returns }
END
"$bin/qdrouterd" --reload "$centre"
show_rollout "serial 2: 3 routers"

say "the router of shop1 is killed, starts again with its link, and catches up"
kill -KILL "$shop1"
wait "$shop1" 2>/dev/null || :
start_shop shop1
show_rollout "serial 2: 4 routers"

say "the centre has each sale once, in order"
at centre receive sales --count 3

say "each price has crossed the link once; every till that subscribes starts with all of them"
at shop1 receive shop1.prices --count 2
at shop1 receive shop1.prices --count 2

say "shop1 uses its new queue"
at shop1 send shop1.returns "a broken teapot"
at centre receive returns

doctor "$(port centre)"
