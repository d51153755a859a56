#!/usr/bin/env bash
# Copy the libraries of the web page from npm into wormfs/web/static/vendor, with versions and licences.
# The copies are committed: neither users nor CI need npm. To upgrade, change a version here and run this.
set -euo pipefail
packages=(preact@10.29.8 htm@3.1.1 uplot@1.6.32)
target=$(cd "$(dirname "$0")/.." && pwd)/wormfs/web/static/vendor
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir vendor
echo "Made by scripts/vendor_web.sh: do not edit the files of this folder." >vendor/LICENSES.txt
for package in "${packages[@]}"; do
  name=${package%@*}
  archive=$(npm pack --silent "$package")
  mkdir "$name" && tar -xzf "$archive" -C "$name" --strip-components=1
  printf '\n==== %s, SHA-256 of the package: %s\n\n' "$package" "$(sha256sum <"$archive" | cut -d' ' -f1)" |
    cat - "$name/LICENSE" >>vendor/LICENSES.txt
done
# Browsers resolve no bare module names without an import map, and the Content-Security-Policy allows none.
copy() { sed -e 's|from *"preact"|from"./preact.js"|' -e '/^\/\/# sourceMappingURL/d' "$1" >"vendor/$2"; }
copy preact/dist/preact.module.js preact.js
copy preact/hooks/dist/hooks.module.js hooks.js
copy htm/dist/htm.module.js htm.js
copy uplot/dist/uPlot.esm.js uplot.js
copy uplot/dist/uPlot.min.css uplot.css
rm -rf "$target" && mv vendor "$target"
