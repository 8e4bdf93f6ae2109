#!/bin/bash
# fuzz.sh DURATION: every decoder under random input, each fuzz target for that long, as many at a
# time as there are processors.
#
# Go's fuzzer can end with "context deadline exceeded" just when its time is up, without an input
# that fails; on a busy machine it does so now and then. Only such a run is made again, twice at most.
set -euo pipefail
cd "$(dirname "$0")/.."
export GO=${GO:-go}

# fuzz DURATION PACKAGE TARGET
fuzz() {
	local out
	echo "fuzz $2 $3 $1"
	for _ in 1 2 3; do
		if out=$("$GO" test -run '^$' -fuzz "^$3\$" -fuzztime "$1" -parallel 1 "$2" 2>&1); then
			tail -n 1 <<<"$out"
			return
		fi
		grep -q 'context deadline exceeded' <<<"$out" && ! grep -q 'Failing input written' <<<"$out" || break
	done
	echo "fuzz $2 $3 failed:"
	echo "$out"
	return 1
}
export -f fuzz

packages=$(grep -l --include='*_test.go' -r '^func Fuzz' . | xargs -r -n1 dirname | sort -u)
for pkg in $packages; do
	sed -n "s|^func \(Fuzz[A-Za-z0-9_]*\)(.*|$pkg \1|p" "$pkg"/*_test.go
done | xargs -P "$(nproc)" -L 1 bash -c 'fuzz "$@"' fuzz "$1"
