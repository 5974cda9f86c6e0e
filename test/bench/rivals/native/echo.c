// echo PORT: the least that a TCP server can do. One thread writes back what it reads, on loopback.
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <unistd.h>

enum { EVENTS_MAX = 64, READ_BYTES_MAX = 1 << 16 };

static int must(int result, const char *what) {
  if (result >= 0) return result;
  perror(what);
  exit(1);
}

static void watch(int poller, int fd) {
  struct epoll_event event = {.events = EPOLLIN, .data.fd = fd};
  must(epoll_ctl(poller, EPOLL_CTL_ADD, fd, &event), "epoll_ctl");
}

// The socket is blocking, so send() takes all bytes unless the connection is broken.
static void echo(int fd) {
  static char bytes[READ_BYTES_MAX];
  ssize_t size = recv(fd, bytes, sizeof bytes, 0);
  if (size <= 0 || send(fd, bytes, size, MSG_NOSIGNAL) != size) close(fd);
}

int main(int argc, char **argv) {
  if (argc != 2) return 2;
  struct sockaddr_in address = {
      .sin_family = AF_INET, .sin_port = htons(atoi(argv[1])), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
  int listener = must(socket(AF_INET, SOCK_STREAM, 0), "socket");
  int on = 1;
  must(setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on), "SO_REUSEADDR");
  // Accepted sockets inherit this option.
  must(setsockopt(listener, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on), "TCP_NODELAY");
  must(bind(listener, (struct sockaddr *)&address, sizeof address), "bind");
  must(listen(listener, SOMAXCONN), "listen");
  int poller = must(epoll_create1(0), "epoll_create1");
  watch(poller, listener);
  fputs("listening\n", stderr);
  for (;;) {
    struct epoll_event events[EVENTS_MAX];
    int count = epoll_wait(poller, events, EVENTS_MAX, -1);
    if (count < 0 && errno == EINTR) continue;
    must(count, "epoll_wait");
    for (int at = 0; at < count; at++) {
      if (events[at].data.fd == listener) watch(poller, must(accept(listener, NULL, NULL), "accept"));
      else echo(events[at].data.fd);
    }
  }
}
