//go:build orthanc && cgo

#include <stdatomic.h>
#include <string.h>
#include "abi.h"
#include "_cgo_export.h"

/* Orthanc ends Lua before it reports its stop to the plugins, and closes its ports only after they
   have returned. Our stop can wait for minutes, and no script would see the images that Orthanc
   acknowledges meanwhile. The filters in this file refuse those images, so that their senders can
   try again.

   The filters are registered only if Orthanc has such a script, because some senders never repeat a
   refused image. An image that was stored and skipped can be found later, unlike one that was never
   stored. Forward and forward.lua skip none, because they catch up after the start. */

/* A filter's error makes Orthanc respond with DICOM status A700 or HTTP status 500. The result 0
   must not be used: Orthanc would discard an instance and report success, or respond with 403, which
   senders do not retry. */
enum { filterError = -1, filterAllow = 1 };

static OrthancPluginContext *orthanc;
static atomic_int isStopping;
static atomic_int hasRefused;

static int32_t refuseImage(void) {
  if (!atomic_exchange(&hasRefused, 1)) CALL_GO(oauthFirstImageRefused());
  return filterError;
}

/* This callback runs at our position in the load order, and so before our stop begins to wait. */
static OrthancPluginErrorCode onChange(OrthancPluginChangeType change, OrthancPluginResourceType type,
                                       const char *id) {
  if (change == OrthancPluginChangeType_OrthancStopped) isStopping = 1;
  return OrthancPluginErrorCode_Success;
}

/* This is not the SDK's C-STORE filter, because Orthanc consults only the first plugin that has one,
   so ours would disable Python's. Instances of other origins pass, because an error here would fail
   a job that has modified half a study, turn STOW-RS into a 400, and discard files that a form or
   WebDAV acknowledges. */
static int32_t filterInstance(const OrthancPluginDicomInstance *instance) {
  if (isStopping && OrthancPluginGetInstanceOrigin(orthanc, instance) == OrthancPluginInstanceOrigin_DicomProtocol) {
    return refuseImage();
  }
  return filterAllow;
}

static int hasPrefix(const char *text, const char *prefix) { return strncmp(text, prefix, strlen(prefix)) == 0; }

/* Reports whether a request brings images into Orthanc. */
static int bringsImages(OrthancPluginHttpMethod method, const char *uri, uint32_t headersCount,
                        const char *const *headersKeys, const char *const *headersValues) {
  if (method == OrthancPluginHttpMethod_Put) return hasPrefix(uri, "/webdav/uploads/");
  if (method != OrthancPluginHttpMethod_Post) return 0;
  if (strcmp(uri, "/instances") == 0 || strcmp(uri, "/instances/") == 0) return 1;
  if (hasPrefix(uri, "/tools/create-dicom")) return 1;
  if (hasPrefix(uri, "/transfers/push")) return 1; /* This is the route of the transfers accelerator plugin. */
  if (hasPrefix(uri, RELAY_ROOT)) return 0;        /* The relay's uploads go to an archive. */
  /* STOW-RS is recognized by its type, because its path can be configured. */
  return oauthHasContentType("multipart/related", headersCount, headersKeys, headersValues);
}

static int32_t filterRequest(OrthancPluginHttpMethod method, const char *uri, const char *ip, uint32_t headersCount,
                             const char *const *headersKeys, const char *const *headersValues, uint32_t getCount,
                             const char *const *getKeys, const char *const *getValues) {
  if (isStopping && bringsImages(method, uri, headersCount, headersKeys, headersValues)) return refuseImage();
  return filterAllow;
}

void oauthRegisterStopFilter(OrthancPluginContext *context) {
  /* The library stays loaded during a reset of Orthanc, so the variables still describe that stop. */
  orthanc = context;
  isStopping = 0;
  hasRefused = 0;
  OrthancPluginRegisterOnChangeCallback(context, onChange);
  OrthancPluginRegisterIncomingDicomInstanceFilter(context, filterInstance);
  OrthancPluginRegisterIncomingHttpRequestFilter2(context, filterRequest);
}
