/* What `dist/filegrid` begins with: it unpacks the program behind it once, and then starts that.
 *
 * PyInstaller's own way to make one file unpacks all of it at every start, which takes longer than
 * most commands, and removes it at the end, also under the nodes that `filegrid up` left running.
 *
 * Behind this program come the files, each as a `struct record`, its path and its bytes, and at the
 * end of all a `struct trailer`. build.py writes them. Numbers are as this machine has them. */

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

struct record {
    uint64_t size;
    uint32_t mode; /* of a link, the bytes are where it leads */
    uint32_t path_bytes;
};

struct trailer {
    uint64_t start; /* of the first record */
    char build[24]; /* names what is packed; ends with NUL */
    char magic[8];
};

static const char MAGIC[8] = "FGPACKED";
static const char WHOLE[] = "whole"; /* is there once all else is */

static void fail(const char *what, const char *path) {
    fprintf(stderr, "filegrid: %s: %s: %s; name a folder for it with FILEGRID_UNPACKED\n", path,
            what, strerror(errno));
    exit(1);
}

static void get(int file, void *into, size_t size) {
    if (read(file, into, size) != (ssize_t)size) {
        errno = EIO;
        fail("this program is cut off", "/proc/self/exe");
    }
}

/* Make the folders above a path. */
static void make_above(char *path) {
    for (char *slash = path + 1; (slash = strchr(slash, '/')); *slash++ = '/') {
        *slash = 0;
        mkdir(path, 0755);
    }
}

/* Whether a folder can be made, and nobody else can put programs there that we would run. */
static int is_ours(char *folder) {
    struct stat found;
    make_above(folder);
    mkdir(folder, 0700);
    if (lstat(folder, &found))
        return 0;
    errno = EACCES;
    return S_ISDIR(found.st_mode) && found.st_uid == geteuid() &&
           !(found.st_mode & (S_IWGRP | S_IWOTH)) && access(folder, W_OK) == 0;
}

/* Where programs of this user are kept. */
static void choose(char *folder) {
    const char *told = getenv("FILEGRID_UNPACKED"), *home = getenv("HOME");
    if (told && *told) {
        snprintf(folder, PATH_MAX, "%s", told);
        if (!is_ours(folder) || !realpath(told, folder))
            fail("is no folder of yours that only you can write to", told);
        setenv("FILEGRID_UNPACKED", folder, 1); /* nodes start in folders of their own */
        return;
    }
    if (geteuid() == 0)
        snprintf(folder, PATH_MAX, "/var/cache/filegrid");
    else
        snprintf(folder, PATH_MAX, "%s/.cache/filegrid", home ? home : "");
    if (!is_ours(folder)) {
        snprintf(folder, PATH_MAX, "/var/tmp/filegrid-%u", geteuid());
        if (!is_ours(folder))
            fail("cannot unpack there", folder);
    }
}

static void unpack(int file, const struct trailer *trailer, off_t end, const char *folder) {
    char path[2 * PATH_MAX], name[PATH_MAX], link[PATH_MAX];
    struct record record;
    lseek(file, trailer->start, SEEK_SET);
    while (lseek(file, 0, SEEK_CUR) < end) {
        get(file, &record, sizeof record);
        if (record.path_bytes >= sizeof name || (S_ISLNK(record.mode) && record.size >= sizeof link))
            fail("this program is damaged", "/proc/self/exe");
        get(file, name, record.path_bytes);
        name[record.path_bytes] = 0;
        snprintf(path, sizeof path, "%s/%s", folder, name);
        make_above(path);
        unlink(path); /* of a try that was cut off */
        if (S_ISLNK(record.mode)) {
            get(file, link, record.size);
            link[record.size] = 0;
            if (symlink(link, path))
                fail("cannot unpack", path);
            continue;
        }
        int out = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, record.mode & 0777);
        if (out < 0)
            fail("cannot unpack", path);
        for (uint64_t left = record.size; left;) {
            ssize_t sent = sendfile(out, file, NULL, left);
            if (sent <= 0)
                fail("cannot unpack", path);
            left -= sent;
        }
        if (close(out))
            fail("cannot unpack", path);
    }
}

int main(int count, char **arguments) {
    char folder[PATH_MAX], path[2 * PATH_MAX], self[PATH_MAX];
    struct trailer trailer;
    (void)count;
    int file = open("/proc/self/exe", O_RDONLY | O_CLOEXEC);
    ssize_t length = readlink("/proc/self/exe", self, sizeof self - 1);
    if (file < 0 || length < 0)
        fail("is /proc mounted", "/proc/self/exe");
    self[length] = 0;
    off_t end = lseek(file, -(off_t)sizeof trailer, SEEK_END);
    get(file, &trailer, sizeof trailer);
    if (memcmp(trailer.magic, MAGIC, sizeof MAGIC))
        fail("this program is cut off", self);

    choose(folder);
    size_t used = strlen(folder);
    snprintf(folder + used, sizeof folder - used, "/%s", trailer.build);
    snprintf(path, sizeof path, "%s/%s", folder, WHOLE);
    if (access(path, F_OK)) {
        mkdir(folder, 0700);
        int place = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        if (place < 0 || flock(place, LOCK_EX)) /* others may start at the same time */
            fail("cannot unpack there", folder);
        if (access(path, F_OK)) {
            unpack(file, &trailer, end, folder);
            if (syncfs(place) || close(open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600)))
                fail("cannot unpack", path);
        }
        close(place);
    }
    setenv("FILEGRID_FILE", self, 1); /* filegrid/deploy/executables.py */
    /* PyInstaller's program finds its libraries, but for one that it needs itself. */
    const char *others = getenv("LD_LIBRARY_PATH");
    snprintf(path, sizeof path, "%s/_internal%s%s", folder, others ? ":" : "", others ? others : "");
    setenv("LD_LIBRARY_PATH", path, 1);
    snprintf(path, sizeof path, "%s/filegrid", folder);
    execv(path, arguments);
    fail("cannot be run", path);
}
