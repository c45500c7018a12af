package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/report"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/taskgroup"
)

// doctorTimeout is how long to wait for an instance, whose checks take at most 15 s.
const doctorTimeout = 20 * time.Second

// tokenSettleTime is how long instances get to agree on a token before they are compared again. After
// Redis has lost its data, they first have to write their tokens back.
const tokenSettleTime = time.Second

type doctorOptions struct {
	apiclient.Options
	pre, bundle string
}

func newDoctorCommand() *cobra.Command {
	var opts doctorOptions
	cmd := &cobra.Command{
		Use:   "doctor [URL...]",
		Short: "Find problems and their fixes, or write a support bundle",
		Long: `Doctor makes running instances (plugins and sidecars) check everything that a transfer needs:
the configuration and secret files, the connections to each identity provider and archive,
certificates, clocks, tokens, token sharing between instances, open files and, in the plugin,
Orthanc's disk space.
To test a token, it searches the archive for a study that does not exist. It never shows a
token or a secret. It uses the current content of the secret files, and fails if the
configuration has changes that are not in use, or if the status is not healthy. With --sidecar,
it also fails if a file has changed since systemd copied it for the service. If you run it again
within 5 s and no file has changed, it reuses the results of its checks, and says so.

Doctor also sends one request without credentials to each identity provider and archive. It
reports a certificate two weeks before it expires, or in the last fifth of a short lifetime.
A refused secret changes the instance's status, but a failed query or an unavailable identity
provider does not. With gossip, doctor compares whether the instances forward to none, some or
all of their servers, but not to which servers.

A terminal shows one line for each group of checks that passes or is turned off, then the notes, then the
problems with their fixes. The last line is the verdict for all addresses. With --wide, and
in a pipe, you get every check. A note does not change the exit status.

To check token sharing, give the addresses of all instances. The verdict then names those
that use the same archive and token endpoint as the others, but cannot share their tokens,
for example because CacheBackend is memory. With Redis, doctor also compares the tokens,
and fails for an instance that has other credentials, or lacks an archive that most others have.
The verdict also names a server whose Url differs between instances with gossip or Redis.
With gossip, a server that has its own client and that only some members have is a note if you
give all addresses, the members share another server, and the server has no Forward. Otherwise
it is a problem.

With --pre, doctor checks a configuration that is not in use yet. It runs a temporary
instance, which requests tokens but does not join the fleet. That takes up to 15 s, or longer
with many clients. Run it on the instance's machine, as administrator or as Orthanc's user.
It tests the files in the same way as "orthanc-oauth check FILE". Its tokens are separate ones,
so if the identity provider allows only one token per client, running instances must replace theirs.

With --bundle, doctor also writes a file for support, with this report, the status, the
configuration, versions and metrics. The file contains host names, file names and client
IDs, but no secrets, tokens, user names or patient data.`,
		Example: `  orthanc-oauth doctor
  orthanc-oauth doctor --user admin --password-file pw http://orthanc-1:8042 http://orthanc-2:8042

  # The sidecar on this machine
  orthanc-oauth doctor --sidecar

  # Before the installation
  orthanc-oauth doctor --pre /etc/orthanc

  # For a support case
  orthanc-oauth doctor --bundle orthanc-oauth.tar.gz`,
		RunE: func(cmd *cobra.Command, urls []string) error { return opts.run(cmd, urls) },
	}
	opts.ConfigureCommand(cmd, doctorTimeout, "0 if all checks pass and every instance is healthy, otherwise 1.")
	opts.AddOrthancAddressFlag(cmd)
	cmd.Flags().StringVar(&opts.pre, "pre", "", "check this configuration (file or folder) instead of a running instance")
	cmd.Flags().StringVar(&opts.bundle, "bundle", "", "write a support bundle (.tar.gz) to this new file")
	terminal.MarkFlagsExcludeEachOther(cmd, "pre", "sidecar")
	return cmd
}

func (o doctorOptions) run(cmd *cobra.Command, urls []string) error {
	results, err := o.collectReports(cmd, urls)
	if err != nil {
		return err
	}
	err = apiclient.PrintResults(cmd, o.Options, results, func(w io.Writer, results []report.DoctorResult) error {
		return report.PrintDoctor(w, results, report.MarksForLocale(os.Getenv))
	})
	if o.bundle != "" && (err == nil || errors.Is(err, terminal.ErrReported)) {
		err = cmp.Or(writeBundle(cmd, o.bundle, results), err)
	}
	return err
}

func (o doctorOptions) collectReports(cmd *cobra.Command, urls []string) ([]report.DoctorResult, error) {
	if o.pre == "" {
		return o.diagnoseInstances(cmd.Context(), urls)
	}
	if len(urls) > 0 {
		return nil, errors.New("--pre checks a configuration instead of a running instance; remove the URL")
	}
	result, err := o.diagnoseOffline(cmd)
	return []report.DoctorResult{result}, err
}

// diagnoseInstances gets the reports of running instances, and compares their tokens.
func (o doctorOptions) diagnoseInstances(ctx context.Context, urls []string) ([]report.DoctorResult, error) {
	client, instances, err := o.Connect(urls)
	if err != nil {
		return nil, err
	}
	results := apiclient.RequestEach(ctx, client, instances, func(ctx context.Context, c *apiclient.Client, url string) report.DoctorResult {
		result := fetchDoctorReport(ctx, c, url)
		result.IsOfSidecar = result.Error == "" && c.MayBeForSidecar() && report.FetchStatus(ctx, c, url).IsSidecar()
		if result.Error == "" {
			result.AddFindings("configuration", checkServiceCopies(ctx, c, url))
		}
		if len(instances) > 1 && result.Error == "" {
			result.Instance = report.FetchStatusOfMember(ctx, c, url)
			result.Self = result.Instance.Self
		}
		if o.bundle != "" {
			result.Files = fetchBundleFiles(ctx, c, url)
		}
		return result
	})
	report.AcceptExtraServers(results)
	report.FlagMissingServers(results)
	report.WarnAboutSeparateTokens(results, func() []report.DoctorResult {
		taskgroup.Sleep(ctx, tokenSettleTime)
		return apiclient.RequestEach(ctx, client, instances, fetchDoctorReport)
	})
	return results, nil
}

// checkServiceCopies fails if a sidecar's service on this machine still uses an earlier copy of a file.
func checkServiceCopies(ctx context.Context, c *apiclient.Client, url string) []doctor.Finding {
	copies := c.CompareServiceCopies(ctx, url)
	if len(copies.Changed) == 0 {
		return nil
	}
	return []doctor.Finding{{Name: "changed files", State: doctor.StateFailed, Observed: copies.Problem(), Fix: copies.Advice()}}
}

func fetchDoctorReport(ctx context.Context, c *apiclient.Client, url string) report.DoctorResult {
	result := report.DoctorResult{Report: new(doctor.Report)}
	if result.ResultHeader = c.Get(ctx, url, "doctor", result.Report); result.Error != "" {
		result.Report = nil
	}
	return result
}

// diagnoseOffline runs the doctor on the configuration named by --pre, without a running instance.
func (o doctorOptions) diagnoseOffline(cmd *cobra.Command) (result report.DoctorResult, err error) {
	isSidecar := configfile.IsSidecarConfigOnWindows(o.pre)
	conf, problems, err := configfile.LoadAndValidate(cmd, isSidecar, o.pre)
	if err != nil {
		return result, err
	}
	if len(problems) == 0 && !isSidecar {
		problems = configfile.CheckOrthancStart(conf, []string{o.pre})
	}
	result = report.DoctorResult{URL: o.pre, Report: new(doctor.Report), Files: map[string][]byte{"configuration.json": terminal.IndentedJSON(conf.Redacted())}}
	if conf.IdleReason != "" {
		problems = append(problems, &config.Error{Code: "configuration", Message: "the plugin would do nothing with this configuration: " + conf.IdleReason})
	}
	if len(problems) == 0 {
		ctx, stop := terminal.WithStopSignals(cmd.Context())
		defer stop()
		result.Warnings = len(conf.Warnings)
		*result.Report, err = node.Diagnose(ctx, conf, slog.New(slog.DiscardHandler), machine.IsPortHeldByInstance)
		return result, err
	}
	failed := doctor.Group{Name: "configuration"}
	for _, p := range problems {
		failed.Findings = append(failed.Findings, doctor.Finding{Name: string(p.Code), State: doctor.StateFailed, Observed: p.String()})
	}
	result.Groups = []doctor.Group{failed}
	return result, nil
}
