/* Answers the kernel's READ requests with bytes that Python has chosen: from memory, or from one chunk.
 *
 * The threads only know the case in which all is well. A plan that fails has sent nothing to the kernel, and Python
 * serves its request again. */
#pragma once
#include "link.h"

/* The plans of one FUSE device. Python keeps it until none is under way. */
struct plans {
    int device;
    int signal; /* an eventfd: `ended` has a plan that has failed, or is awaited */
    bool is_signalled;
    uint64_t begun, awaited; /* how many plans there were so far, and at the last `plans_signal_ends` */
    int answering; /* jobs that are queued or running */
    struct queue ended;
};

struct plan {
    struct job job;
    struct plans *plans;
    uint64_t number; /* from 1 */
    uint64_t unique; /* of the kernel's request */
    struct iovec content;
    /* The fetch, if the content must be fetched first: whole checksum blocks, from this offset in the chunk. */
    uint32_t offset_bytes;
    size_t received_bytes; /* of the reply's frame, if that is not delivered to Python */
    bool has_failed;
    int64_t began_ns, ended_ns;
};

/* Let a thread send the content. */
void plan_answer(struct plan *plan);
void plan_fail(struct plan *plan);

/* The reply to a plan's request has come. True: it is sound and freed, and the plan is now a job. */
bool plan_take_reply(struct expectation *expectation, struct incoming *reply);

/* Have the ends of all plans so far signalled. */
void plans_signal_ends(struct plans *plans);
struct plan *plans_take(struct plans *plans);
/* Wait for the jobs. Plans that wait for a reply must be withdrawn from their links before. */
void plans_finish(struct plans *plans);
