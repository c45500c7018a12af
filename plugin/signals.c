//go:build orthanc && cgo

#include <pthread.h>
#include "abi.h"

/* Orthanc handles SIGHUP, SIGINT, SIGQUIT and SIGTERM without SA_ONSTACK, so its handler runs on the
   stack of whichever thread receives the signal. A goroutine's stack can be smaller than the frame
   that the kernel pushes, which then overwrites another goroutine's stack and crashes Orthanc. These
   signals are therefore blocked in every thread while it runs Go. Orthanc's main thread still
   receives them. */

sigset_t oauthBlockSignals(void) {
  sigset_t handled, previous;
  sigemptyset(&handled);
  sigaddset(&handled, SIGHUP);
  sigaddset(&handled, SIGINT);
  sigaddset(&handled, SIGQUIT);
  sigaddset(&handled, SIGTERM);
  pthread_sigmask(SIG_BLOCK, &handled, &previous);
  return previous;
}

void oauthRestoreSignals(const sigset_t *previous) { pthread_sigmask(SIG_SETMASK, previous, NULL); }

/* The Go runtime starts from a constructor of this library, and gives all its threads the signal
   mask that it finds then. The two constructors below enclose it: one with a priority runs before all
   others, and the rest run in link order, in which Go's object file precedes the C files. */

static sigset_t maskBeforeLoad;

__attribute__((constructor(101))) static void beforeGoStarts(void) { maskBeforeLoad = oauthBlockSignals(); }

__attribute__((constructor)) static void afterGoStarts(void) { oauthRestoreSignals(&maskBeforeLoad); }
