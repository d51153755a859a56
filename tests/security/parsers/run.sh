#!/usr/bin/env bash
# Fuzz the parsers of the data threads, one after the other: run.sh [SECONDS for all together, 60]
# Needs clang and its runtime (Debian: clang libclang-rt-dev). Inputs, also those that fail, are kept in build/fuzz.
set -euo pipefail
cd "$(dirname "$0")/../../.."
command -v clang >/dev/null || { echo 'fuzzing the parsers needs clang: apt-get install clang libclang-rt-dev' >&2; exit 1; }
targets=(frame_header get_request put_request chunk_header capability whole_link)
each_s=$((${1:-60} / ${#targets[@]} + 1))
for target in "${targets[@]}"; do
  folder=build/fuzz/$target
  mkdir -p "$folder/inputs"
  clang -g -O1 -fsanitize=fuzzer,address,undefined -fno-sanitize-recover=all -Iwormfs/native -DTARGET="$target" \
    -o "$folder/target" tests/security/parsers/targets.c
  if ! setarch -R "$folder/target" -max_total_time=$each_s -timeout=20 -artifact_prefix="$folder/" "$folder/inputs" >"$folder/log" 2>&1; then
    tail -n 60 "$folder/log" >&2
    exit 1
  fi
  echo "$target: $(grep -o 'DONE.*cov: [0-9]*' "$folder/log" | grep -o '[0-9]*$') edges; $(tail -n 1 "$folder/log")"
done
