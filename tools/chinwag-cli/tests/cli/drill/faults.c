// A library for LD_PRELOAD that gives one process faults, without root. Each fault lasts while a
// file exists in the folder that DRILL_FAULTS names:
//
// - `disk`: syncs do not return.
// - a port number: datagrams to that port vanish, and so do all bytes of connections to it.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#define REAL(function) ((typeof(&function))dlsym(RTLD_NEXT, #function))

static bool has_fault(const char *name) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%s", getenv("DRILL_FAULTS"), name);
    return access(path, F_OK) == 0;
}

static bool is_cut_to(const struct sockaddr_in *to) {
    if (to == NULL || to->sin_family != AF_INET) return false;
    char port[8];
    snprintf(port, sizeof port, "%d", ntohs(to->sin_port));
    return has_fault(port);
}

static bool is_cut(int socket) {
    struct sockaddr_in peer;
    socklen_t len = sizeof peer;
    return getpeername(socket, (struct sockaddr *)&peer, &len) == 0 && is_cut_to(&peer);
}

static ssize_t total_len(const struct iovec *parts, size_t count) {
    ssize_t total = 0;
    for (size_t at = 0; at < count; at++) total += parts[at].iov_len;
    return total;
}

int fdatasync(int file) {
    while (has_fault("disk")) usleep(50000);
    return REAL(fdatasync)(file);
}

// The journal writes its records with O_DSYNC, so each of these writes is a sync.
ssize_t pwrite64(int file, const void *bytes, size_t len, off64_t offset) {
    while ((fcntl(file, F_GETFL) & O_DSYNC) && has_fault("disk")) usleep(50000);
    return REAL(pwrite64)(file, bytes, len, offset);
}

ssize_t sendto(int socket, const void *bytes, size_t len, int flags, const struct sockaddr *to,
               socklen_t to_len) {
    if (is_cut_to((const struct sockaddr_in *)to)) return len;
    return REAL(sendto)(socket, bytes, len, flags, to, to_len);
}

// Rust writes to a connection with this function or the next, depending on its version.
ssize_t writev(int socket, const struct iovec *parts, int count) {
    return is_cut(socket) ? total_len(parts, count) : REAL(writev)(socket, parts, count);
}

ssize_t sendmsg(int socket, const struct msghdr *message, int flags) {
    if (is_cut(socket)) return total_len(message->msg_iov, message->msg_iovlen);
    return REAL(sendmsg)(socket, message, flags);
}

ssize_t recv(int socket, void *bytes, size_t len, int flags) {
    if (!is_cut(socket)) return REAL(recv)(socket, bytes, len, flags);
    while (REAL(recv)(socket, bytes, len, flags) > 0) {}
    errno = EAGAIN;
    return -1;
}
