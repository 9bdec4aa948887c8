"""`celery_worker.py BOOTSTRAP QUEUE`: sends ten tasks and runs a worker, which appends their results to the file
`results`. Task 7 succeeds only when it is retried."""

import sys

from celery import Celery

app = Celery(broker=f"confluentkafka://{sys.argv[1]}")
app.conf.update(task_default_queue=sys.argv[2], worker_enable_remote_control=False)


@app.task(bind=True, name="square")
def square(task, number):
    if number == 7 and not task.request.retries:
        raise task.retry(countdown=0)
    with open("results", "a") as results:
        print(number * number, file=results)


for number in range(10):
    square.delay(number)
app.worker_main(["worker", "--pool=solo", "--without-gossip", "--without-mingle", "--without-heartbeat"])
