#!/bin/sh
# Makes everything in dist/ that "make dist" gives; the Makefile calls it. TAGS and PROFILE are those of the build.
set -eu

: "${GO:=go}" "${TAGS:=}" "${PROFILE:=off}" "${VERSION:=unknown}"
NFPM=github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0
CYCLONEDX=github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0

# 1.2.3, 1.2.3-rc1 and what comes after them, in an order that dpkg and rpm know. Any other text sorts before all of these.
case "$VERSION" in
v[0-9]* | [0-9]*.*) PACKAGE_VERSION=$(echo "$VERSION" | sed -E 's/^v//; s/-(alpha|beta|rc)/~\1/; s/-/+/; s/-/./g') ;;
*) PACKAGE_VERSION=0.0.0+$(git rev-list --count HEAD).$(echo "$VERSION" | tr - .) ;;
esac
PACKAGE_ARCH=$($GO env GOARCH)
export PACKAGE_VERSION PACKAGE_ARCH

rm -rf dist
mkdir -p dist/bin dist/man/man5 dist/man/man8 dist/completion/bash dist/completion/zsh dist/completion/fish
CGO_ENABLED=0 $GO build -pgo="$PROFILE" -trimpath -tags "$TAGS" -ldflags "-s -w -X main.version=$VERSION" -o dist/bin/ ./cmd/...

for page in docs/man/*; do
    gzip -9n <"$page" >"dist/man/man${page##*.}/${page##*/}.gz"
done
for command in dist/bin/*; do
    name=${command##*/}
    "$command" --completion=bash >"dist/completion/bash/$name"
    "$command" --completion=zsh >"dist/completion/zsh/_$name"
    "$command" --completion=fish >"dist/completion/fish/$name.fish"
done

# The manual, and the files that it links to. Debian allows executable files only among the examples.
mkdir dist/doc
xargs git ls-files -z <packaging/manual.txt | xargs -0 cp --parents -t dist/doc
find dist/doc -type f ! -path 'dist/doc/examples/*' -exec chmod 644 {} +
chmod -R u=rwX,go=rX dist/doc

# The licenses of the libraries in the programs ask to go along with them.
{
    cat NOTICE
    $GO list -deps -tags "$TAGS" -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}} {{.Dir}}{{end}}{{end}}' ./cmd/... | sort -u |
        while read -r path version dir; do
            printf '\n\n======== %s %s\n\n' "$path" "$version"
            cat "$dir"/LICEN[CS]E* "$dir"/NOTICE* 2>/dev/null || [ -e "$dir/LICENSE" ]
        done
    case "$TAGS" in *console*)
        for package in preact htm d3-force d3-dispatch d3-quadtree d3-timer uplot; do
            printf '\n\n======== %s\n\n' "$package"
            cat "web/console/ui/node_modules/$package"/LICENSE*
        done ;;
    esac
} | gzip -9n >dist/third-party.gz

cat >dist/changelog.yaml <<END
- semver: $PACKAGE_VERSION
  date: $(git log -1 --format=%cI)
  packager: The qdrouter authors <qdrouter@qdrouter.invalid>
  deb: {urgency: medium, distributions: [stable]}
  changes:
    - note: What changed is in /usr/share/doc/qdrouter/CHANGELOG.md
END

for format in deb rpm; do
    $GO run $NFPM package --config packaging/nfpm.yaml --packager $format --target dist/
done
for command in dist/bin/*; do
    $GO run $CYCLONEDX bin -json -version "v${VERSION#v}" -output "dist/${command##*/}.cdx.json" "$command"
done
rm -r dist/doc dist/man dist/completion dist/third-party.gz dist/changelog.yaml
cd dist
sha256sum bin/* ./*.deb ./*.rpm ./*.json >SHA256SUMS
ls -l ./*.deb ./*.rpm
