//go:build orthanc && cgo

#include <string.h>
#include <strings.h>
#include "abi.h"
#include "_cgo_export.h"

/* The Python plugin's data path on Orthanc's own port. Orthanc hands over bodies in
   pieces, so that an upload of any size passes; what it calls a reader is our handle. */

typedef OrthancPluginServerChunkedRequestReader reader;

static uintptr_t handleOf(reader *r) { return (uintptr_t)r; }

#define RELAY_ROOT "/oauth-dicom-web/servers/"

/* Whether this thread of Orthanc's HTTP server is about to call the relay. A REST callback is not
   told whether an HTTP client or a script calls it, but only a client passes the request filter. */
static __thread int fromNetwork;

/* Orthanc splits a form into its parts, posts each one, and answers 200 whatever came of that. */
static int isForm(uint32_t count, const char *const *keys, const char *const *values) {
  static const char form[] = "multipart/form-data";
  for (uint32_t i = 0; i < count; i++) {
    if (strcasecmp(keys[i], "content-type") == 0 && strncasecmp(values[i], form, strlen(form)) == 0) return 1;
  }
  return 0;
}

/* Returns 0 to refuse a request. After 1, Orthanc still asks all other filters. */
static int32_t filterRequest(OrthancPluginHttpMethod method, const char *uri, const char *ip, uint32_t headersCount,
                             const char *const *headersKeys, const char *const *headersValues, uint32_t getCount,
                             const char *const *getKeys, const char *const *getValues) {
  fromNetwork = strncmp(uri, RELAY_ROOT, strlen(RELAY_ROOT)) == 0;
  if (fromNetwork && method == OrthancPluginHttpMethod_Post && isForm(headersCount, headersKeys, headersValues)) {
    oauthThreadIsOrthancs();
    oauthFormRefused();
    return 0;
  }
  return 1;
}

static OrthancPluginErrorCode onWhole(OrthancPluginRestOutput *output, const char *url,
                                      const OrthancPluginHttpRequest *request) {
  const int network = fromNetwork;
  fromNetwork = 0;
  oauthThreadIsOrthancs();
  return (OrthancPluginErrorCode)oauthRelay(output, (char *)url, (OrthancPluginHttpRequest *)request, network);
}

static OrthancPluginErrorCode onUpload(reader **target, const char *url, const OrthancPluginHttpRequest *request) {
  fromNetwork = 0;
  oauthThreadIsOrthancs();
  *target = (reader *)oauthUploadBegin((char *)url, (OrthancPluginHttpRequest *)request);
  return *target == NULL ? OrthancPluginErrorCode_Plugin : OrthancPluginErrorCode_Success;
}

static OrthancPluginErrorCode onPiece(reader *r, const void *data, uint32_t size) {
  oauthUploadAdd(handleOf(r), (void *)data, size);
  return OrthancPluginErrorCode_Success;
}

static OrthancPluginErrorCode onEnd(reader *r, OrthancPluginRestOutput *output) {
  return (OrthancPluginErrorCode)oauthUploadEnd(handleOf(r), output);
}

static void onFree(reader *r) { oauthUploadFree(handleOf(r)); }

/* Orthanc prefers the chunked callback for the POST and PUT of an HTTP client. It never uses that
   callback for those of a script, which need the plain one. */
void oauthRegisterRelay(OrthancPluginContext *context) {
  const char *route = RELAY_ROOT "[^/]+/.*";
  OrthancPluginRegisterIncomingHttpRequestFilter2(context, filterRequest);
  OrthancPluginRegisterRestCallbackNoLock(context, route, onWhole);
  OrthancPluginRegisterChunkedRestCallback(context, route, NULL, onUpload, NULL, onUpload, onPiece, onEnd, onFree);
}
