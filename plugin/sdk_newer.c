//go:build orthanc && cgo

#include "abi.h"

/* This file calls services that are newer than the SDK header of Debian 12. The numbers and the
   structures are those of the newer SDKs. Callers must check Orthanc's version first, because
   Orthanc logs an error for each call of a service that it does not have. */

enum {
  serviceSetCurrentThreadName = 44, /* 1.12.2 */
  serviceLogMessage = 45,           /* 1.12.4 */
  serviceStartStreamAnswer = 2014,  /* 1.12.6 */
  serviceSendStreamChunk = 2015     /* 1.12.6 */
};

typedef struct {
  const char *message;
  const char *plugin;
  const char *file;
  uint32_t line;
  int32_t category;
  int32_t level;
} logMessage;

typedef struct {
  OrthancPluginRestOutput *output;
  const char *contentType;
} startStreamAnswer;

static OrthancPluginErrorCode invoke(OrthancPluginContext *context, int service, const void *params) {
  return context->InvokeService(context, (_OrthancPluginService)service, params);
}

/* Orthanc's own threads already have names, which a plugin must not change. */
static __thread int hasName;

void oauthMarkOrthancThread(void) { hasName = 1; }

void oauthNameThread(OrthancPluginContext *context) {
  if (hasName) return;
  hasName = 1;
  invoke(context, serviceSetCurrentThreadName, "OAUTH");
}

void oauthLogMessage(OrthancPluginContext *context, const char *message, int32_t level) {
  const int32_t generic = 1;
  logMessage m = {message, oauthName, "log.go", 0, generic, level};
  invoke(context, serviceLogMessage, &m);
}

OrthancPluginErrorCode oauthStartStream(OrthancPluginContext *context, OrthancPluginRestOutput *output,
                                        const char *contentType) {
  startStreamAnswer params = {output, contentType};
  return invoke(context, serviceStartStreamAnswer, &params);
}

OrthancPluginErrorCode oauthStreamChunk(OrthancPluginContext *context, OrthancPluginRestOutput *output,
                                        const void *data, uint32_t size) {
  _OrthancPluginAnswerBuffer params = {output, data, size, NULL};
  return invoke(context, serviceSendStreamChunk, &params);
}
