/* Serves users' GetChunk (server.h). Nothing is cached, so nothing is stale after a chunk was deleted or replaced. */
#pragma once
#include "server.h"

struct disk {
    struct item item;
    uint32_t number;
    char *chunks_path, *cluster_id; /* they never change: a disk that has moved gets another struct */
    bool is_served;
    bool takes_direct; /* O_DIRECT works here */
    struct lane lane;
};

/* True: a copy of the request is now a job. */
bool reads_take(struct request *request);

/* False: no memory. */
bool disk_serve(struct server *server, uint32_t number, const char *chunks_path, const char *cluster_id,
                bool takes_direct);
/* Leave a disk to Python, with the requests that wait for it. */
void disk_stop(struct server *server, uint32_t number);
struct usage disk_take_usage(struct server *server, uint32_t number);
void disk_free(struct disk *disk);
