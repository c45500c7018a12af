package testsite

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"orthanc-oauth/internal/testkit/idptest"
)

// noDelay turns off Nagle's algorithm in DCMTK, which would otherwise add 40 ms to each image.
const noDelay = "TCP_NODELAY=1"

// OpenDICOMPort gives the Orthanc a DICOM port from its next start on, and returns it.
func (o *Orthanc) OpenDICOMPort() int {
	port := o.Site.TakePort()
	o.Config.Settings["DicomServerEnabled"] = true
	o.Config.Settings["DicomPort"] = port
	o.Config.Env = append(o.Config.Env, noDelay)
	return port
}

// A Sender sends files to a DICOM port. It returns how many of the first files its program reports as sent.
type Sender func(ctx context.Context, port int, files []string) int

// StoreSCU is a Sender that runs DCMTK's storescu, which stops at the first failure.
func StoreSCU(ctx context.Context, port int, files []string) int {
	output, _ := runSender(ctx, []string{"storescu", "--verbose", "--required"}, port, files) // The output says how far it has come.
	return strings.Count(output, "Received Store Response (Success)")
}

// DCMSend is a Sender that runs DCMTK's dcmsend and believes its exit code, as a script would. That code
// is 0 even if the receiver has refused images.
func DCMSend(ctx context.Context, port int, files []string) int {
	if _, err := runSender(ctx, []string{"dcmsend"}, port, files); err != nil {
		return 0
	}
	return len(files)
}

func runSender(ctx context.Context, program []string, port int, files []string) (string, error) {
	command := exec.CommandContext(ctx, program[0], program[1:]...)
	command.Args = append(command.Args, "--dimse-timeout", "30", "127.0.0.1", strconv.Itoa(port))
	command.Args = append(command.Args, files...)
	command.Env = append(os.Environ(), noDelay)
	output, err := command.CombinedOutput()
	return string(output), err
}

// WriteImages writes images into a folder, and returns their paths. It replaces the files of an earlier call.
func WriteImages(folder string, images []idptest.Instance) (files []string, err error) {
	for i, image := range images {
		files = append(files, filepath.Join(folder, strconv.Itoa(i)))
		if err := os.WriteFile(files[i], image.Raw, 0o600); err != nil {
			return nil, err
		}
	}
	return files, nil
}

// UIDs returns the SOP Instance UIDs of images.
func UIDs(images []idptest.Instance) (uids []string) {
	for _, image := range images {
		uids = append(uids, image.SOP)
	}
	return uids
}
