#!/bin/sh
# Smoke-test dist/filegrid in an empty root that has only the C library, /proc, /dev/null, /dev/shm
# and /tmp. It runs in private namespaces, so no files, processes or ports are left behind.
set -eu
if [ "${1:-}" != inside ]; then
    alone="unshare --map-root-user --mount --pid --net --fork --kill-child"
    $alone true || { echo "skipped: this machine does not allow user namespaces"; exit 0; }
    exec $alone "$0" inside
fi

file=$(dirname "$0")/../../dist/filegrid
root=$(mktemp -d)
mount -t tmpfs -o size=1g none "$root"
trap 'umount -l "$root"; rmdir "$root"' EXIT
mkdir -p "$root/proc" "$root/dev/shm" "$root/tmp" "$root/lib" "$root/etc"
mount -t proc none "$root/proc"
touch "$root/dev/null"
mount --bind /dev/null "$root/dev/null"
echo root:x:0:0:root:/:/bin/false > "$root/etc/passwd"
# Use the host's C library, at the paths where its dynamic loader expects it.
loader=$(ldd /bin/sh | grep -o '/[^ ]*ld-[^ ]*')
libraries=$(dirname "$(ldd /bin/sh | grep -o '/[^ ]*libc\.so[^ ]*')")
mkdir -p "$root$(dirname "$loader")" "$root$libraries"
cp "$loader" "$root$loader"
for name in c m dl pthread rt util resolv; do cp "$libraries/lib$name.so".* "$root$libraries"; done
cp "$file" "$root/filegrid"
ip link set lo up

run() { env -i PATH="$PATH" FILEGRID_GRID=/grid/grid.toml chroot "$root" /filegrid "$@"; }
run --version
run up --home /grid --heads 1 --health 1 --chunk-servers 2 --racks 2 --set grid.replication=2 > /dev/null
run put /filegrid /copy
run get /copy /tmp/copy
cmp "$root/filegrid" "$root/tmp/copy"
run fsck --verify
run kill chunk-1 --home /grid
run start chunk-1 --home /grid
run twistd filegrid-head --help > /dev/null
run config systemd | grep -q "ExecStart=/filegrid twistd "
run simulate --seeds 1-2 --minutes 0.1 > /dev/null
run down --home /grid
echo "dist/filegrid works in an empty root"
