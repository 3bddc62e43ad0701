// Simulates a slow disk when preloaded into a database server. Each sync is delayed by the number
// of milliseconds in the file $SLOW_SYNC. This widens the window in which data is visible but not
// yet durable, so that a kill loses it as a power failure would.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void wait_for_disk(void) {
  int milliseconds = 0;
  FILE *file = fopen(getenv("SLOW_SYNC"), "r");
  if (file == NULL) return;
  if (fscanf(file, "%d", &milliseconds) == 1) usleep(milliseconds * 1000);
  fclose(file);
}

int fsync(int file) {
  wait_for_disk();
  return ((int (*)(int))dlsym(RTLD_NEXT, "fsync"))(file);
}

int fdatasync(int file) {
  wait_for_disk();
  return ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(file);
}
