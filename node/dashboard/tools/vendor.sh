#!/bin/sh
# Copies the libraries of the pages unchanged from node_modules to DIRECTORY. package-lock.json has
# their versions and checksums. `npm run check` compares the result with pages/vendor.
set -eu
target=${1:?usage: vendor.sh DIRECTORY}
mkdir -p "$target"
while read -r source name; do
    cp "node_modules/$source" "$target/$name"
done <<FILES
lit-html/lit-html.js lit-html.js
lit-html/LICENSE lit-html.LICENSE
uplot/dist/uPlot.esm.js uplot.js
uplot/dist/uPlot.min.css uplot.css
uplot/LICENSE uplot.LICENSE
@xterm/xterm/lib/xterm.mjs xterm.js
@xterm/xterm/css/xterm.css xterm.css
@xterm/xterm/LICENSE xterm.LICENSE
@xterm/addon-fit/lib/addon-fit.mjs xterm-fit.js
@xterm/addon-fit/LICENSE xterm-fit.LICENSE
FILES
echo 'export * from "lit-html";' >"$target/lit-html.d.ts"
echo 'export { default } from "uplot";' >"$target/uplot.d.ts"
echo 'export * from "@xterm/xterm";' >"$target/xterm.d.ts"
echo 'export * from "@xterm/addon-fit";' >"$target/xterm-fit.d.ts"
