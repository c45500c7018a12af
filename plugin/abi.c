//go:build orthanc && cgo

#include "abi.h"
#include "_cgo_export.h"

const char oauthName[] = "dicomweb-oauth";

/* The two exports that return const char*, which cgo cannot declare. */

ORTHANC_PLUGINS_API const char *OrthancPluginGetName(void) {
  return oauthCopyInUse() ? "dicomweb-oauth-copy" : oauthName;
}

ORTHANC_PLUGINS_API const char *OrthancPluginGetVersion(void) {
  static char version[64];
  if (version[0] == '\0') oauthVersion(version, sizeof version);
  return version;
}

static OrthancPluginErrorCode onRest(OrthancPluginRestOutput *output, const char *url,
                                     const OrthancPluginHttpRequest *request) {
  oauthThreadIsOrthancs();
  return (OrthancPluginErrorCode)oauthRest(output, (char *)url, (OrthancPluginHttpRequest *)request);
}

/* The context of the current initialization, for onChange. */
static OrthancPluginContext *changeContext;

/* Orthanc calls change callbacks in the order of their registration, and includes one that is
   registered while it reports its start. This callback therefore follows those of all other
   plugins: the DICOMweb plugin has loaded its servers, and Python's stop handler has returned. */
static OrthancPluginErrorCode onChangeLast(OrthancPluginChangeType change, OrthancPluginResourceType type,
                                           const char *id) {
  (void)type;
  (void)id;
  if (change == OrthancPluginChangeType_OrthancStarted) {
    oauthAllStarted();
  } else if (change == OrthancPluginChangeType_OrthancStopped) {
    oauthThreadIsOrthancs();
    oauthStopped();
  }
  return OrthancPluginErrorCode_Success;
}

/* Runs under a global lock for every stored instance: anything but our changes must not
   cost a call into Go. */
static OrthancPluginErrorCode onChange(OrthancPluginChangeType change, OrthancPluginResourceType type,
                                       const char *id) {
  (void)type;
  const char *state = change == OrthancPluginChangeType_JobSubmitted ? "Pending"
                      : change == OrthancPluginChangeType_JobSuccess ? "Success"
                      : change == OrthancPluginChangeType_JobFailure ? "Failure"
                                                                     : NULL;
  if (state != NULL) {
    oauthThreadIsOrthancs();
    oauthJob((char *)id, (char *)state);
    return OrthancPluginErrorCode_Success;
  }
  if (change == OrthancPluginChangeType_OrthancStarted) {
    oauthThreadIsOrthancs();
    oauthStarted();
    OrthancPluginRegisterOnChangeCallback(changeContext, onChangeLast);
  }
  return OrthancPluginErrorCode_Success;
}

static void onMetrics(void) {
  oauthThreadIsOrthancs();
  oauthMetrics();
}

static void describe(OrthancPluginContext *context) {
  OrthancPluginSetDescription(context, "OAuth2 tokens for remote DICOMweb servers, shared by a fleet.");
}

/* Makes Orthanc's explorers show a button that opens our page. The SDK has this call as
   SetRootUri up to 1.12.3 and as SetRootUri2 since; both ask for the same service. */
static void openAt(OrthancPluginContext *context, const char *uri) {
  _OrthancPluginSetPluginProperty params = {oauthName, _OrthancPluginProperty_RootUri, uri};
  context->InvokeService(context, _OrthancPluginService_SetPluginProperty, &params);
}

void oauthRegister(OrthancPluginContext *context) {
  changeContext = context;
  OrthancPluginRegisterRestCallbackNoLock(context, "/dicomweb-oauth/.*", onRest);
  OrthancPluginRegisterRestCallbackNoLock(context, "/plugins/oauth/.*", onRest);
  OrthancPluginRegisterOnChangeCallback(context, onChange);
  OrthancPluginRegisterRefreshMetricsCallback(context, onMetrics);
  oauthRegisterRelay(context);
  describe(context);
  openAt(context, "/dicomweb-oauth/ui/index.html");
}

void oauthRegisterIdle(OrthancPluginContext *context) {
  OrthancPluginRegisterRestCallbackNoLock(context, "/dicomweb-oauth/.*", onRest);
  OrthancPluginRegisterRestCallbackNoLock(context, "/plugins/oauth/status", onRest);
  describe(context);
}

OrthancPluginErrorCode oauthSendStatus(OrthancPluginContext *context, OrthancPluginRestOutput *output,
                                       uint16_t status, const char *body, uint32_t size) {
  _OrthancPluginSendHttpStatus params = {output, status, body, size};
  return context->InvokeService(context, _OrthancPluginService_SendHttpStatus, &params);
}
