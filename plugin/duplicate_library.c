//go:build orthanc && cgo

#define _GNU_SOURCE
#include <dlfcn.h>
#include <link.h>
#include "abi.h"

/* Orthanc refuses to start if two plugins have the same name. That would happen if the package is
   installed after the library was copied by hand. Each copy of this library therefore exports a
   flag that says whether it is in use. A copy that is loaded later reports a different name and
   stays idle. */

/* Set from Initialize to Finalize. Other copies look this symbol up, so its name must not
   change. */
ORTHANC_PLUGINS_API int32_t orthancDicomWebOAuthInUse = 0;

static struct link_map *ownLinkMap(void) {
  Dl_info info;
  struct link_map *map = NULL;
  dladdr1(&orthancDicomWebOAuthInUse, &info, (void **)&map, RTLD_DL_LINKMAP);
  return map;
}

const char *oauthLibraryPath(void) {
  const struct link_map *map = ownLinkMap();
  return map ? map->l_name : "";
}

const char *oauthCopyInUse(void) {
  struct link_map *map = ownLinkMap();
  while (map && map->l_prev) map = map->l_prev;
  for (; map; map = map->l_next) {
    if (map->l_name[0] == '\0') continue; /* Orthanc itself */
    void *library = dlopen(map->l_name, RTLD_LAZY | RTLD_NOLOAD);
    if (!library) continue;
    const int32_t *inUse = dlsym(library, "orthancDicomWebOAuthInUse");
    const int found = inUse && *inUse;
    dlclose(library);
    if (found) return map->l_name;
  }
  return NULL;
}
