/* A test plugin that delays Orthanc's start or stop. Loaded between this project's plugin and the
   DICOMweb plugin, it makes the outcome of every race between the two deterministic. */
#include <orthanc/OrthancCPlugin.h>
#include <unistd.h>

static OrthancPluginContext *orthanc;

static void waitWhileExists(const char *file) {
  while (access(file, F_OK) == 0) usleep(10 * 1000);
}

/* This callback follows the second one of this project's plugin, so that plugin has stopped by then. The
   end of the stop waits while a file named "hold-end" is in the working directory. */
static OrthancPluginErrorCode onChangeLast(OrthancPluginChangeType change, OrthancPluginResourceType type,
                                           const char *id) {
  if (change == OrthancPluginChangeType_OrthancStopped) {
    OrthancPluginLogWarning(orthanc, "the slow plugin holds the end");
    waitWhileExists("hold-end");
  }
  return OrthancPluginErrorCode_Success;
}

/* The start and the stop wait while a file named "hold-start" or "hold-stop" is in the working directory. */
static OrthancPluginErrorCode onChange(OrthancPluginChangeType change, OrthancPluginResourceType type,
                                       const char *id) {
  if (change == OrthancPluginChangeType_OrthancStarted) {
    OrthancPluginLogWarning(orthanc, "the slow plugin holds the start");
    usleep(350 * 1000);
    waitWhileExists("hold-start");
    OrthancPluginRegisterOnChangeCallback(orthanc, onChangeLast);
  } else if (change == OrthancPluginChangeType_OrthancStopped) {
    OrthancPluginLogWarning(orthanc, "the slow plugin holds the stop");
    waitWhileExists("hold-stop");
  }
  return OrthancPluginErrorCode_Success;
}

/* This route replaces the list of DICOMweb servers if DicomWeb.Root is /web/ and the DICOMweb plugin is
   loaded later. It waits while a file named "hold-servers" is in the working directory. This project's plugin
   reads the list during its stop, which then waits as it would for a slow database. */
static OrthancPluginErrorCode listServers(OrthancPluginRestOutput *output, const char *url,
                                          const OrthancPluginHttpRequest *request) {
  waitWhileExists("hold-servers");
  OrthancPluginAnswerBuffer(orthanc, output, "{}", 2, "application/json");
  return OrthancPluginErrorCode_Success;
}

ORTHANC_PLUGINS_API int32_t OrthancPluginInitialize(OrthancPluginContext *context) {
  orthanc = context;
  OrthancPluginRegisterOnChangeCallback(context, onChange);
  OrthancPluginRegisterRestCallbackNoLock(context, "/web/servers", listServers);
  return 0;
}

ORTHANC_PLUGINS_API void OrthancPluginFinalize(void) {}
ORTHANC_PLUGINS_API const char *OrthancPluginGetName(void) { return "slow"; }
ORTHANC_PLUGINS_API const char *OrthancPluginGetVersion(void) { return "1"; }
