//go:build orthanc && cgo

#include <string.h>
#include <strings.h>
#include "abi.h"
#include "_cgo_export.h"

/* The relay serves the Python plugin's route on Orthanc's own port. Orthanc delivers request bodies
   in chunks, so an upload may have any size. Orthanc's opaque reader pointer holds our cgo
   handle. */

#define RELAY_ROOT "/oauth-dicom-web/servers/"

typedef OrthancPluginServerChunkedRequestReader reader;

static uintptr_t handleOf(reader *r) { return (uintptr_t)r; }

/* Whether this thread of Orthanc's HTTP server is about to call the relay. A REST callback is not
   told whether an HTTP client or a script calls it, but only a client passes the request filter. */
static __thread int fromNetwork;

/* Forms cannot be relayed: Orthanc splits a form into its parts, posts each part separately, and
   responds with 200 whatever the results were. */
static int isForm(uint32_t count, const char *const *keys, const char *const *values) {
  static const char form[] = "multipart/form-data";
  for (uint32_t i = 0; i < count; i++) {
    if (strcasecmp(keys[i], "content-type") == 0 && strncasecmp(values[i], form, sizeof form - 1) == 0) return 1;
  }
  return 0;
}

/* Returns 0 to refuse a request. If it returns 1, Orthanc still consults all other filters. */
static int32_t filterRequest(OrthancPluginHttpMethod method, const char *uri, const char *ip, uint32_t headersCount,
                             const char *const *headersKeys, const char *const *headersValues, uint32_t getCount,
                             const char *const *getKeys, const char *const *getValues) {
  fromNetwork = strncmp(uri, RELAY_ROOT, strlen(RELAY_ROOT)) == 0;
  if (fromNetwork && method == OrthancPluginHttpMethod_Post && isForm(headersCount, headersKeys, headersValues)) {
    CALL_GO(oauthFormRefused());
    return 0;
  }
  return 1;
}

static OrthancPluginErrorCode onBufferedRequest(OrthancPluginRestOutput *output, const char *url,
                                      const OrthancPluginHttpRequest *request) {
  const int network = fromNetwork;
  fromNetwork = 0;
  int32_t code;
  CALL_GO(code = oauthRelay(output, (char *)url, (OrthancPluginHttpRequest *)request, network));
  return (OrthancPluginErrorCode)code;
}

static OrthancPluginErrorCode onUploadBegin(reader **target, const char *url, const OrthancPluginHttpRequest *request) {
  fromNetwork = 0;
  CALL_GO(*target = (reader *)oauthUploadBegin((char *)url, (OrthancPluginHttpRequest *)request));
  return *target == NULL ? OrthancPluginErrorCode_Plugin : OrthancPluginErrorCode_Success;
}

static OrthancPluginErrorCode onUploadChunk(reader *r, const void *data, uint32_t size) {
  CALL_GO(oauthUploadAdd(handleOf(r), (void *)data, size));
  return OrthancPluginErrorCode_Success;
}

static OrthancPluginErrorCode onUploadEnd(reader *r, OrthancPluginRestOutput *output) {
  int32_t code;
  CALL_GO(code = oauthUploadEnd(handleOf(r), output));
  return (OrthancPluginErrorCode)code;
}

static void onUploadFree(reader *r) { CALL_GO(oauthUploadFree(handleOf(r))); }

/* Orthanc prefers the chunked callback for an HTTP client's POST and PUT. It never uses that
   callback for a script's requests, which need the plain callback. */
void oauthRegisterRelay(OrthancPluginContext *context) {
  const char *route = RELAY_ROOT "[^/]+/.*";
  OrthancPluginRegisterIncomingHttpRequestFilter2(context, filterRequest);
  OrthancPluginRegisterRestCallbackNoLock(context, route, onBufferedRequest);
  OrthancPluginRegisterChunkedRestCallback(context, route, NULL, onUploadBegin, NULL, onUploadBegin, onUploadChunk,
                                           onUploadEnd, onUploadFree);
}
