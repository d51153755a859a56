#define _GNU_SOURCE
#include "plans.h"

#include <errno.h>
#include <linux/fuse.h>
#include <sys/eventfd.h>

static void signal_end(struct plans *plans)
{
    if (!plans->is_signalled) /* with the lock: Python may close the descriptor as soon as it has the plan */
        eventfd_write(plans->signal, 1);
    plans->is_signalled = true;
}

static void end(struct plan *plan)
{
    struct plans *plans = plan->plans;

    plan->ended_ns = now_ns();
    queue_append(&plans->ended, plan);
    if (plan->has_failed || plan->number <= plans->awaited)
        signal_end(plans);
}

void plan_fail(struct plan *plan)
{
    plan->has_failed = true;
    end(plan);
}

static void run_answer(struct job *job)
{
    struct plan *plan = (void *)job;
    struct fuse_out_header head = {.len = sizeof head + plan->content.iov_len, .unique = plan->unique};
    struct iovec parts[] = {{&head, sizeof head}, plan->content};

    pool_unlock();
    ssize_t sent = writev(plan->plans->device, parts, 2);
    plan->has_failed = sent < 0 ? errno != ENOENT : sent != head.len; /* ENOENT: the caller is gone */
    pool_lock();
    plan->plans->answering--;
    end(plan);
    pool_announce();
}

void plan_answer(struct plan *plan)
{
    plan->job.run = run_answer;
    plan->plans->answering++;
    pool_submit(&plan->job);
}

bool plan_take_reply(struct expectation *expectation, struct incoming *reply)
{
    struct plan *plan = expectation->plan;

    if (!is_sound_get_reply(reply, plan->offset_bytes, expectation->targets[0].iov_len)) {
        plan_fail(plan);
        return false;
    }
    plan->received_bytes = reply->size + reply->header.data_bytes;
    incoming_free(reply);
    plan_answer(plan);
    return true;
}

void plans_signal_ends(struct plans *plans)
{
    plans->awaited = plans->begun;
    if (plans->ended.count)
        signal_end(plans);
}

struct plan *plans_take(struct plans *plans)
{
    eventfd_t count;

    if (plans->is_signalled && plans->ended.count <= 1) {
        eventfd_read(plans->signal, &count);
        plans->is_signalled = false;
    }
    return queue_pop(&plans->ended);
}

void plans_finish(struct plans *plans)
{
    while (plans->answering)
        pool_await();
}
