/* A switch that delays each packet. Not every kernel has netem, and a switch in Python would limit the throughput.
 *
 *   slow_switch PORTS DELAY_US
 *
 * It makes the TUN devices port1, port2 and so on. An IPv4 packet to x.x.x.N leaves through portN after the delay.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <netinet/ip.h>
#include <poll.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#define MOST_PORTS 16
#define MOST_PACKETS 2048 /* under way; further ones wait in the devices' queues */
#define NS_PER_S 1000000000LL

struct packet {
    struct packet *next;
    int64_t due_ns;
    ssize_t length;
    union {
        struct iphdr header;
        char bytes[IP_MAXPACKET];
    };
};

static struct pollfd ports[MOST_PORTS];
static int port_count;
static int64_t delay_ns;
static struct packet packets[MOST_PACKETS];
static struct packet *oldest, *newest; /* the queue: all have the same delay, so the oldest is due first */
static struct packet *unused;          /* a stack, so that the same few buffers stay in the processor's cache */

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * NS_PER_S + now.tv_nsec;
}

static int open_port(int number) {
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    snprintf(request.ifr_name, sizeof request.ifr_name, "port%d", number);
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (device < 0 || ioctl(device, TUNSETIFF, &request) < 0) {
        perror("a round trip needs /dev/net/tun");
        exit(1);
    }
    return device;
}

static void receive(struct pollfd *port) {
    if (port->revents & POLLERR) port->fd = -1; /* its namespace is gone */
    while (port->revents & POLLIN && unused) {
        struct packet *packet = unused;
        packet->length = read(port->fd, packet->bytes, sizeof packet->bytes);
        if (packet->length <= 0) return;
        unused = packet->next;
        packet->next = NULL;
        packet->due_ns = now_ns() + delay_ns;
        if (oldest) newest->next = packet;
        else oldest = packet;
        newest = packet;
    }
}

static void send_due(void) {
    while (oldest && oldest->due_ns <= now_ns()) {
        struct packet *packet = oldest;
        int number = ntohl(packet->header.daddr) & 0xff;
        if (packet->header.version == 4 && number >= 1 && number <= port_count) {
            /* A port that is down loses the packet. */
            (void)!write(ports[number - 1].fd, packet->bytes, packet->length);
        }
        oldest = packet->next;
        packet->next = unused;
        unused = packet;
    }
}

int main(int count, char **arguments) {
    if (count != 3 || (port_count = atoi(arguments[1])) < 1 || port_count > MOST_PORTS) {
        fputs("usage: slow_switch PORTS DELAY_US\n", stderr);
        return 2;
    }
    delay_ns = atoll(arguments[2]) * 1000;
    for (int index = 0; index < port_count; index++) ports[index] = (struct pollfd){open_port(index + 1), POLLIN};
    for (int index = 0; index < MOST_PACKETS; index++) {
        packets[index].next = unused;
        unused = &packets[index];
    }
    /* A real switch does not wait for the processors of the machines. */
    prctl(PR_SET_TIMERSLACK, 1000);
    if (sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){1})) perror("the delay will grow under load");
    for (;;) {
        int64_t wait_ns = oldest ? oldest->due_ns - now_ns() : NS_PER_S;
        if (wait_ns < 0) wait_ns = 0;
        struct timespec wait = {wait_ns / NS_PER_S, wait_ns % NS_PER_S};
        if (ppoll(ports, unused ? port_count : 0, &wait, NULL) > 0)
            for (int index = 0; index < port_count; index++) receive(&ports[index]);
        send_due();
    }
}
