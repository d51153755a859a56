#!/usr/bin/env bash
# Build the Debian package into dist/, and print its path. `make deb` runs this; it needs no root.
# The package has its own Python and libraries in /usr/lib/wormfs: those of Debian are too old, or missing.
# DEB_REVISION (1) is the number after the version; DEB_COMPRESSION (xz) is for dpkg-deb.
. "$(dirname "$0")/../common.sh"

here=packaging/deb
root=$PWD/build/deb
private=/usr/lib/wormfs
doc=$root/usr/share/doc/wormfs
full_version=$version-${DEB_REVISION:-1}
architecture=$(dpkg --print-architecture)
depends='adduser, ca-certificates, fuse3, libgcc-s1, libstdc++6, mount, zlib1g'
export PYTHONDONTWRITEBYTECODE=1  # postinst compiles

add_programs() {
  local wheel name folder bin=$root$private/bin
  wheel=$(packaging/build_wheel.sh)
  install_into "$root$private" requirements.lock "$wheel"
  rm -r "${root:?}$private"/{include,pyvenv.cfg} "$root$private"/lib/*/site-packages/wormfs-*/direct_url.json
  find "$bin" -mindepth 1 ! -name '*wormfs*' -delete
  for name in "$bin"/*; do
    name=${name##*/}
    sed -i "1c#!$private/bin/python" "$bin/$name"
    case $name in *mount.*) folder=usr/sbin ;; *) folder=usr/bin ;; esac
    mkdir -p "$root/$folder"
    ln -sr "$bin/$name" "$root/$folder/"
  done
  # Debian's package etcd-server would start a service of its own on etcd's ports.
  install -m 755 .venv/bin/etcd "$bin/"
}

# The Python of .venv, with those of its shared libraries that are not Debian's. The others go into `depends`.
add_python() {
  local top=$root$private standard own library owner
  standard=$(readlink -f "$("$python" -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')")
  own=$top/lib/${standard##*/}
  install -m 755 "$(readlink -f "$python")" "$top/bin/python"
  tar -c -C "$standard" --exclude={__pycache__,'_test*','_tkinter*'} \
    --exclude=./{site-packages,test,'config-*',ensurepip,idlelib,tkinter,turtledemo} . | tar -x -C "$own"
  while read -r library; do
    if owner=$(dpkg-query -S "$library" 2>/dev/null || dpkg-query -S "/usr$library" 2>/dev/null); then
      [[ "libc6, $depends," == *"${owner%%:*},"* ]] || depends+=", ${owner%%:*}"
    else
      install -m 644 "$library" "$top/lib/"
    fi
  done < <(for library in "$own"/lib-dynload/*.so; do echo "$standard/lib-dynload/${library##*/}"; done |
    libraries_of "$(readlink -f "$python")")
  while read -r library; do
    [[ $library == "$top"/* || $library == /lib/* || $library == /usr/lib/* ]] ||
      fail "the Python of .venv cannot be moved, because it needs $library: use one of conda-forge"
  done < <(printf '%s\n' "$own"/lib-dynload/*.so | libraries_of "$top/bin/python")
  # Its OpenSSL would look for trusted certificates where it was built.
  echo 'import os; os.environ.setdefault("SSL_CERT_DIR", "/etc/ssl/certs")' >"$own/site-packages/system-certificates.pth"
}

# The paths of the shared libraries that this program needs, and the files that the standard input names.
libraries_of() { xargs ldd "$1" | sed -n 's/.* => \([^ ]*\) .*/\1/p' | sort -u; }

# put FILE: write the standard input to this file of the package.
put() { mkdir -p "$root${1%/*}" && cat >"$root$1"; }

add_system_files() {
  local unit
  for unit in config/*.service; do
    sed -n -e 's|/usr/local/bin/|/usr/bin/|' -e '/^\[Unit\]/,$p' -e '/^Description=/aDocumentation=man:wormfs(1)' \
      "$unit" | put "/lib/systemd/system/${unit##*/}"
  done
  mkdir "$root/lib/systemd/system/multi-user.target.wants"
  ln -s ../wormfs-flush.service "$root/lib/systemd/system/multi-user.target.wants/"
  put /usr/lib/tmpfiles.d/wormfs.conf <$here/tmpfiles.conf
  mkdir -p "$root/etc/wormfs"
}

add_help() {
  local wormfs=("$root$private/bin/python" "$root$private/bin/wormfs")
  "${wormfs[@]}" completion bash | put /usr/share/bash-completion/completions/wormfs
  "${wormfs[@]}" completion zsh | put /usr/share/zsh/vendor-completions/_wormfs
  "${wormfs[@]}" completion fish | put /usr/share/fish/vendor_completions.d/wormfs.fish
  "$root$private/bin/python" scripts/make_man_pages.py "$root/usr/share/man"
  gzip -9nr "$root/usr/share/man"
  # Not below /usr/share/doc, which small systems leave out.
  install -D -m 644 -t "$root/usr/share/wormfs" config/*.yaml config/nginx*.conf
  mkdir -p "$doc"
  cp -r README.md CONTRIBUTING.md docs "$doc"
  gzip -9n <CHANGELOG.md >"$doc/changelog.gz"
  cat LICENSE $here/other-licenses >"$doc/copyright"
}

add_control() {
  local libfuse  # the package of the library that pyfuse3 was built with: libfuse3-3 or libfuse3-4
  libfuse=$(objdump -p "$root$private"/lib/*/site-packages/pyfuse3/*.so | sed -n 's/^ *NEEDED *libfuse3\.so\./libfuse3-/p')
  install -D -m 755 -t "$root/DEBIAN" $here/{preinst,postinst,prerm,postrm}
  sed -e "s/@VERSION@/$full_version/; s/@ARCHITECTURE@/$architecture/; s/@DEPENDS@/$depends/" \
    -e "s/@LIBC@/$(getconf GNU_LIBC_VERSION | cut -d' ' -f2)/; s/@SIZE_KIB@/$(du -sk "$root" | cut -f1)/" \
    -e "s/@LIBFUSE@/$libfuse/" $here/control >"$root/DEBIAN/control"
  (cd "$root" && find lib usr -type f -print0 | sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
}

# etcd 3.4 would refuse the data of servers that already run 3.5. Early versions of 3.5 have known bugs.
has_etcd() { dpkg --compare-versions "$(.venv/bin/etcd --version 2>/dev/null | sed -n 's/^etcd Version: //p')" ge 3.5.24; }
has_etcd || scripts/get_etcd.sh .venv/bin/etcd || true
has_etcd || fail "the package needs etcd 3.5.24 or newer as .venv/bin/etcd: let apt reach a mirror with Debian 14 (forky), or copy one there"
rm -rf "$root" dist/wormfs_*.deb
add_programs
add_python
add_system_files
add_help
add_control
chmod -R u+w,go-w,a+rX "$root"
package=dist/wormfs_${full_version}_$architecture.deb
dpkg-deb --root-owner-group -Z"${DEB_COMPRESSION:-xz}" -z2 --build "$root" "$package" >/dev/null
rm -rf "$root"
echo "$package"
