# The worker stops just before it closes its task queue.
tbreak node::PerIsolatePlatformData::Shutdown
run
set $worker = $_thread
set scheduler-locking on

# The main thread finds the queue open, and stops before it adds its task.
thread 1
tbreak v8::internal::FutexEmulation::NotifyAsyncWaiter
continue
tbreak node::TaskQueue<v8::Task>::Push
continue

# The worker closes the queue, and the main thread goes on.
thread $worker
finish
thread 1
continue
backtrace 5
