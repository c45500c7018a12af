//go:build orthanc && cgo

#include "abi.h"

/* This job does nothing. Its submission causes the event in which a slow stop is awaited; see
   background_stop.go. */

static void finalize(void *job) {}
static float getProgress(void *job) { return 1; }
static const char *getContent(void *job) { return "{}"; }
static const char *serialize(void *job) { return NULL; } /* Orthanc then does not store the job. */
static OrthancPluginJobStepStatus step(void *job) { return OrthancPluginJobStepStatus_Success; }
static OrthancPluginErrorCode reset(void *job) { return OrthancPluginErrorCode_Success; }

static OrthancPluginErrorCode stop(void *job, OrthancPluginJobStopReason reason) {
  return OrthancPluginErrorCode_Success;
}

/* Orthanc 1.10 lacks the successor of OrthancPluginCreateJob. */
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"

int oauthSubmitEmptyJob(OrthancPluginContext *context) {
  static char state; /* Orthanc rejects a job whose state is NULL. */
  OrthancPluginJob *job = OrthancPluginCreateJob(context, &state, finalize, "DicomWebOAuthStop", getProgress,
                                                 getContent, serialize, step, stop, reset);
  if (job == NULL) return 0;
  char *id = OrthancPluginSubmitJob(context, job, 0);
  if (id == NULL) return 0;
  OrthancPluginFreeString(context, id);
  return 1;
}
