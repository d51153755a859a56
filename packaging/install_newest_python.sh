#!/usr/bin/env bash
# Install the wheel of this working copy on Python 3.14, into build/newest-python/venv. `make test-python` runs this.
# With micromamba the Python is conda-forge's, which lacks some system calls. Else it is python3.14 from PATH.
. "$(dirname "$0")/common.sh"

wanted=3.14
folder=$PWD/build/newest-python
python=$folder/venv/bin/python
pip=("$python" -m pip install --quiet --constraint requirements.lock)

if ! "$python" -c 'import pip' 2>/dev/null; then
  rm -rf "$folder"
  if command -v micromamba >/dev/null; then
    micromamba create --yes --quiet --prefix "$folder/conda" --override-channels --channel conda-forge "python=$wanted"
    PATH=$folder/conda/bin:$PATH "python$wanted" -m venv "$folder/venv"
  else
    "python$wanted" -m venv "$folder/venv" || fail "put python$wanted or micromamba on PATH"
  fi
fi
"${pip[@]}" setuptools
build_wheel "$folder"
"$python" -m pip uninstall -qq --yes wormfs
CFLAGS="-O0 -g0" "${pip[@]}" --no-cache-dir "$folder"/wormfs-*.whl  # an optimized pyfuse3 takes a minute to build
ln -sf "$PWD/.venv/bin/etcd" "$folder/venv/bin/"
