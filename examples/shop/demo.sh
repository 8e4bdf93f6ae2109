#!/bin/sh
# A shop sells through an outage, and then receives the prices that were
# published meanwhile.
#
#   demo.sh [FOLDER]   configuration files, instead of those beside this script
set -eu

here=$(cd "$(dirname "$0")" && pwd)
conf=${1:-$here}
# shellcheck source=examples/lib.sh
. "$here/../lib.sh"
cd "$work" # for the data directories

at_centre() { "$bin/qdmanage" -b "127.0.0.1:$(port centre)" --timeout 30 "$@"; }
at_shop() { "$bin/qdmanage" -b "127.0.0.1:$(port shop)" --timeout 30 "$@"; }
why() { "$bin/qdstat" -b "127.0.0.1:$(port shop)" --why shop1.sales | grep 'cannot forward'; }

say "the centre and a shop start; a sale at the shop reaches the centre"
start centre
until_true 20 listens centre
start shop
shop=$started
until_true 20 listens shop
at_shop send shop1.sales "sale 1"
at_centre receive sales

say "the shop loses its link, and goes on selling"
at_shop delete --type connector --name uplink
at_shop send shop1.sales "sale 2" "sale 3" "sale 4"
until_true 30 why
why

say "meanwhile the centre publishes new prices"
at_centre send prices "price of tea: 3.20" "price of milk: 1.10"

say "the shop's router is killed, and starts again with its link"
kill -KILL "$shop"
wait "$shop" 2>/dev/null || :
start shop
until_true 20 listens shop

say "the centre has each sale once, in order"
at_centre receive sales --count 3

say "each price has crossed the link once; the till and the shelf labels both get it"
at_shop receive shop1.prices::till --count 2
at_shop receive shop1.prices::shelf --count 2

doctor "$(port centre)"
