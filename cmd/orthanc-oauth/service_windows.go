package main

import (
	"context"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/sidecar"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/app/winservice"
	"orthanc-oauth/internal/util/sanitize"
)

func installService(cmd *cobra.Command, file string, force bool) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	if file, err = filepath.Abs(file); err != nil {
		return err
	}
	err = winservice.Install(winservice.Installation{
		Program: program, Args: []string{"service", "run", file}, ConfigPath: file, Log: machine.ServiceLog(), StateFolder: serviceStateFolder(), Force: force,
		Validate: func(conf *config.Config) error {
			if problems := node.CheckAccounts(conf); len(problems) > 0 {
				return problems
			}
			_, _, err := configfile.ReadCredentials(conf.Sidecar)
			return err
		},
		Warn: func(text string) { cmd.PrintErrf("warning: %s\n", sanitize.Line(text)) },
	})
	if err == nil {
		cmd.Printf("The service is installed with %s, and will start with Windows.\nTo start it now, run: %s\n", file, terminal.CommandLine("service", "start"))
	}
	return err
}

// serviceStateFolder returns where the service keeps its list of unsent studies.
func serviceStateFolder() string { return filepath.Join(machine.SidecarFolder(), "state") }

func startService(cmd *cobra.Command) error {
	wasRunning, err := winservice.Start(machine.ServiceLog())
	switch {
	case err != nil:
		return err
	case wasRunning:
		cmd.Println("The service is already running.")
	default:
		cmd.Printf("The service is running. Its log is %s\n", machine.ServiceLog().File())
	}
	return nil
}

func stopService(cmd *cobra.Command) error {
	wasRunning, err := winservice.Stop(func() { announceStop(cmd) })
	switch {
	case err != nil:
		return err
	case wasRunning:
		cmd.Println("The service has stopped.")
	default:
		cmd.Println("The service is not running.")
	}
	return nil
}

func uninstallService(cmd *cobra.Command) error {
	if err := winservice.Uninstall(func() { announceStop(cmd) }); err != nil {
		return err
	}
	cmd.Println("The service is uninstalled. Its configuration, secrets, logs and list of unsent studies were kept.")
	return nil
}

func announceStop(cmd *cobra.Command) {
	cmd.PrintErrln("Stopping the service; running transfers finish first.")
}

// serviceEntryPoints returns the command that Windows runs as the service.
func serviceEntryPoints() []*cobra.Command {
	return []*cobra.Command{{
		Use:    "run FILE",
		Short:  "Run as the service; only Windows uses this command",
		Hidden: true,
		Args:   terminal.RequireArgsFromUsage,
		RunE: func(_ *cobra.Command, args []string) error {
			return winservice.Run(machine.ServiceLog(), args[0], func(ctx context.Context, host winservice.Host) error {
				return sidecar.Serve(ctx, &sidecar.ConfigFile{Path: args[0], Hangups: host.Reloads, StateFolder: serviceStateFolder()}, host.Log, "text", host.Ready)
			})
		},
	}}
}

func printServiceStatus(cmd *cobra.Command) error {
	state, err := winservice.QueryState()
	if err != nil {
		return err
	}
	cmd.Printf("State:         %s\n", machine.DescribeServiceState(state, machine.DefaultSidecarConfig()))
	if state != winservice.NotInstalled {
		cmd.Printf("Configuration: %s\nLog:           %s\n", machine.InstalledServiceConfig(), machine.ServiceLog().File())
	}
	if state != winservice.Running {
		return terminal.ErrReported
	}
	return nil
}
