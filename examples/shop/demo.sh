#!/bin/sh
# A hub of three members and three shops run from one shared file, and log in with keys. One shop
# sells through an outage. Then the operator changes the file, rolls the change back, replaces a
# shop's machine and retires a shop.
#
#   demo.sh [FOLDER]   configuration files, instead of those beside this script
set -eu

here=$(cd "$(dirname "$0")" && pwd)
conf=$(cd "${1:-$here}" && pwd)
# shellcheck source=examples/lib.sh
. "$here/../lib.sh"
cd "$work" # each router has a folder here, which stands for its machine

# run ID [OPTION...]: like start, in that router's folder
run() {
    id=$1
    shift
    : >"$id.log"
    (cd "$id" && STATE_DIRECTORY=$PWD exec "$bin/qdrouterd" -c qdrouterd.conf "$@") >"$id.log" 2>&1 &
    started=$!
    pids="$pids $started"
    until_true 20 listens "$id"
}

crash() {
    kill -KILL "$1"
    wait "$1" 2>/dev/null || :
}

# join ID: makes a shop's key and own file, and adds its line to the shared file
join() {
    mkdir "$1"
    line=$("$bin/qdrouterd" --join "$first_hub" --hub-key "$key" --id "$1" --group shops --port 0 -c "$1/qdrouterd.conf")
    echo "$line" | tee -a network.conf
}

# edit SCRIPT: changes the shared file with sed
edit() { sed "$1" network.conf >edited.conf && mv edited.conf network.conf; }

# at ROUTER ARGUMENT...: qdmanage at hub1 or a shop
at() {
    router=$1
    shift
    "$bin/qdmanage" -b "127.0.0.1:$(port "$router")" --timeout 30 "$@"
}

apply() { at hub1 apply network.conf --yes "$@"; }
why() { "$bin/qdstat" -b "127.0.0.1:$(port shop1)" --why shop1.sales | grep 'cannot forward'; }

say "the hub's three members start with one new key"
key=$("$bin/qdrouterd" --new-key hubs.key)
for n in 1 2 3; do
    mkdir "hub$n"
    cp hubs.key "$conf/router-hub/qdrouterd.conf" "hub$n"
    export N=$n
    run "hub$n" --expand-env
done
sed "s|key: HUBS_KEY|key: $key|" "$conf/network.conf" >network.conf
first_hub=$(sed -n 's/.*hub1=\([^,]*\),.*/\1/p' network.conf)

say "three shops join; the shared file admits them, and gives them their queues and topics"
for shop in shop1 shop2 shop3; do join "$shop"; done
run shop1
shop1=$started
run shop2
shop2=$started
run shop3
shop3=$started
apply --all

say "a sale at each shop reaches the hub"
for shop in shop1 shop2 shop3; do at "$shop" send "$shop.sales" "first sale of $shop"; done
at hub1 receive sales --count 3

say "shop1 loses its uplinks, and continues to sell"
hubs=$(grep '^hubs' network.conf | grep -o '127[0-9.:]*')
for hub in $hubs; do at shop1 delete --type connector --name "roster.to.$hub"; done
at shop1 send shop1.sales "sale 2" "sale 3" "sale 4"
until_true 30 why
why

say "meanwhile the hub publishes new prices, which the other shops get at once"
at hub1 send prices "price of tea: 3.20" --properties '{"article": "tea"}'
at hub1 send prices "price of milk: 1.10" --properties '{"article": "milk"}'
for shop in shop2 shop3; do at "$shop" receive "$shop.prices" --count 2; done

say "a change gives every shop a queue for returns, and the right to forward them"
cp network.conf before.conf
edit 's/sends: sales/sends: sales, returns/'
cat >>network.conf <<'END'
queue { name: returns; routers: hubs }
queue { name: ${router}.returns; forwardTo: returns; routers: shops }
END
apply

say "the router of shop1 is killed, restarts with its uplinks, and catches up"
crash "$shop1"
run shop1
apply --all

say "the hub has each sale once, in order"
at hub1 receive sales --count 3

say "each price has crossed the uplink once; every till that subscribes starts with all of them"
at shop1 receive shop1.prices --count 2
at shop1 receive shop1.prices --count 2

say "shop1 uses its new queue"
at shop1 send shop1.returns "a broken teapot"
at hub1 receive returns

say "the change is rolled back: first the shops' queues, which need their right until they are empty, and then the rest"
edit '/{router}.returns/d'
apply
cp before.conf network.conf
apply

say "the machine of shop2 is lost; its replacement joins with a new key, and gets the prices"
crash "$shop2"
rm -r shop2
edit '/name: shop2;/d'
join shop2
apply
run shop2
at shop2 receive shop2.prices --count 2

say "shop3 closes, and deleting its line retires it"
crash "$shop3"
edit '/name: shop3;/d'
apply

doctor "$(port hub1)"
