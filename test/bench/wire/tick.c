// tick COUNT: sleeps until each of the next COUNT milliseconds, then prints how late each wake-up was, in ms.
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <time.h>

int main(int argc, char **argv) {
  int count = argc == 2 ? atoi(argv[1]) : 0;
  if (count < 1) return 2;
  double *late_ms = calloc(count, sizeof *late_ms);
  // By default the kernel delays timers by 50 us on purpose.
  if (late_ms == NULL || prctl(PR_SET_TIMERSLACK, 1L) != 0) return 1;
  struct timespec due, now;
  clock_gettime(CLOCK_MONOTONIC, &due);
  for (int at = 0; at < count; at++) {
    due.tv_nsec += 1000000;
    due.tv_sec += due.tv_nsec / 1000000000;
    due.tv_nsec %= 1000000000;
    if (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &due, NULL) != 0) return 1;
    clock_gettime(CLOCK_MONOTONIC, &now);
    late_ms[at] = (now.tv_sec - due.tv_sec) * 1e3 + (now.tv_nsec - due.tv_nsec) / 1e6;
  }
  for (int at = 0; at < count; at++) printf("%.4f\n", late_ms[at]);
}
