package winservice

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
	"unicode/utf16"
	"unsafe"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/svc/eventlog"
	"golang.org/x/sys/windows/svc/mgr"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/internal/util/winacl"
)

// Installation describes the service to install. All paths are absolute.
type Installation struct {
	Program     string
	Args        []string // they make Program call Run, and end with ConfigPath
	ConfigPath  string
	Log         Log    // its folder and the parent of that folder become private
	StateFolder string // It has the same parent as the folder of Log.
	Force       bool   // unsafe permissions are warnings instead of errors
	// Validate makes the checks of a start that parsing the configuration does not include.
	Validate func(*config.Config) error
	Warn     func(text string)
}

// account is the virtual account of the service.
const account = `NT SERVICE\` + Name

// restartDelays are the pauses before the first, the second and every further restart. The count
// begins again after failureMemory without a failure.
var restartDelays = []time.Duration{2 * time.Second, 10 * time.Second, time.Minute}

const failureMemory = time.Hour

// preShutdownTimeout is how long Windows may wait for the service when it shuts down. The wait ends
// when the service does, so a long limit costs nothing, and StopTimeoutSeconds can be raised
// without installing the service again.
const preShutdownTimeout = time.Hour

// Install checks the configuration and the program, gives the service access to its files, and
// registers it. If a step fails, the earlier ones are undone.
func Install(in Installation) (err error) {
	manager, err := mgr.Connect()
	if err != nil {
		return explainManagerError("connect to the service manager", err)
	}
	defer manager.Disconnect() //nolint:errcheck // Closing a handle changes nothing.
	if existing, err := manager.OpenService(Name); err == nil {
		_ = existing.Close()
		return explainManagerError("create the service", windows.ERROR_SERVICE_EXISTS)
	}
	conf, err := in.check()
	if err != nil {
		return err
	}
	var changes undoList
	defer func() {
		if err != nil {
			err = errors.Join(err, changes.undo())
		}
	}()
	if err := in.createFolders(&changes); err != nil {
		return err
	}
	if err := in.grantAccess(conf.TrustedFiles, &changes); err != nil {
		return err
	}
	if err := in.register(manager); err != nil {
		return err
	}
	// Without this registration, Event Viewer still shows the events, after a note that their
	// description is missing. It also fails if the source exists.
	_ = eventlog.InstallAsEventCreate(Name, eventlog.Error)
	in.warnAboutAccess(conf)
	return nil
}

// undoList holds the functions that undo the changes made so far.
type undoList []func() error

func (u undoList) undo() (err error) {
	for _, undo := range slices.Backward(u) {
		err = errors.Join(err, undo())
	}
	return err
}

func (in Installation) createFolders(changes *undoList) error {
	for _, folder := range []struct {
		path   string
		create func(string) error
	}{{filepath.Dir(in.Log.Folder), winacl.CreatePrivateFolder}, {in.Log.Folder, winacl.CreateServiceFolder}, {in.StateFolder, winacl.CreateServiceFolder}} {
		isNew := safefile.IsMissing(folder.path)
		if err := folder.create(folder.path); err != nil {
			return fmt.Errorf("cannot prepare the folder for the service's log or state: %w", err)
		}
		if isNew {
			*changes = append(*changes, func() error { return os.Remove(folder.path) })
		}
	}
	return nil
}

// grantAccess lets the service read the files.
func (in Installation) grantAccess(files []safefile.File, changes *undoList) error {
	for _, file := range files {
		if safefile.IsMissing(file.Path) { // The file is optional, or the check would have failed.
			continue
		}
		if isOnNetwork(file.Path) {
			in.Warn(file.Path + " is on a network share; the service opens it with the account of this computer, and does not see your mapped drives")
			continue
		}
		if !file.Secret && serviceCan(winacl.Descriptor.ServiceCanRead, file.Path) {
			continue
		}
		undo, err := winacl.GrantServiceRead(file.Path)
		if err != nil {
			return fmt.Errorf("cannot let the service read a file: %w; copy the file to %s, and enter the new path in the configuration", err, filepath.Dir(in.Log.Folder))
		}
		*changes = append(*changes, undo)
	}
	return nil
}

func serviceCan(allowed func(winacl.Descriptor) bool, path string) bool {
	descriptor, err := winacl.Read(winacl.ResolveLinks(path))
	return err == nil && allowed(descriptor)
}

// register creates the service with all its settings, or not at all.
func (in Installation) register(manager *mgr.Mgr) error {
	service, err := manager.CreateService(Name, in.Program, mgr.Config{
		DisplayName:      "Orthanc OAuth sidecar",
		Description:      "Adds OAuth2 tokens to the DICOMweb requests that Orthanc sends to archives.",
		StartType:        mgr.StartAutomatic,
		ErrorControl:     mgr.ErrorNormal,
		ServiceStartName: account,
	}, in.Args...)
	if err != nil {
		return explainManagerError("create the service", err)
	}
	defer service.Close() //nolint:errcheck // Closing a handle changes nothing.
	for _, setting := range []struct {
		name  string
		apply func(*mgr.Service) error
	}{
		{"restart after a crash", setRestarts},
		{"restart after an error", func(s *mgr.Service) error { return s.SetRecoveryActionsOnNonCrashFailures(true) }},
		{"time to stop at a shutdown", setPreShutdownTimeout},
		{"reduced privileges", dropPrivileges},
	} {
		switch err := setting.apply(service); {
		case errors.Is(err, windows.ERROR_INVALID_LEVEL): // Wine lacks some settings.
			in.Warn(fmt.Sprintf("this system does not support the service setting %q", setting.name))
		case err != nil:
			return errors.Join(fmt.Errorf("cannot apply the service setting %q: %w", setting.name, err), service.Delete())
		}
	}
	return nil
}

func setRestarts(service *mgr.Service) error {
	var actions []mgr.RecoveryAction
	for _, delay := range restartDelays {
		actions = append(actions, mgr.RecoveryAction{Type: mgr.ServiceRestart, Delay: delay})
	}
	return service.SetRecoveryActions(actions, uint32(failureMemory.Seconds()))
}

func setPreShutdownTimeout(service *mgr.Service) error {
	info := struct{ milliseconds uint32 }{uint32(preShutdownTimeout.Milliseconds())}                                             // SERVICE_PRESHUTDOWN_INFO
	return windows.ChangeServiceConfig2(service.Handle, windows.SERVICE_CONFIG_PRESHUTDOWN_INFO, (*byte)(unsafe.Pointer(&info))) //nolint:gosec // The call takes any structure.
}

// dropPrivileges leaves the service only the privilege to pass through folders that it cannot list.
// By default, a service may also impersonate other users, which is a known way to become SYSTEM.
func dropPrivileges(service *mgr.Service) error {
	names := utf16.Encode([]rune("SeChangeNotifyPrivilege\x00\x00"))
	info := struct{ names *uint16 }{&names[0]}                                                                                           // SERVICE_REQUIRED_PRIVILEGES_INFO
	return windows.ChangeServiceConfig2(service.Handle, windows.SERVICE_CONFIG_REQUIRED_PRIVILEGES_INFO, (*byte)(unsafe.Pointer(&info))) //nolint:gosec // The call takes any structure.
}
