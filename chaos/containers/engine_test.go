//go:build chaos

package containers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"
)

// containerEngine runs the machine's docker and compose commands for one project.
type containerEngine struct {
	docker    string
	compose   []string
	project   string
	env       []string
	composeMu *sync.Mutex // serializes compose commands
}

// composeFile defines the topology. The path is relative to this package.
const composeFile = "../docker-compose.yml"

// commandTimeout limits one command. It allows for restarting everything on a busy machine.
const commandTimeout = 6 * time.Minute

// buildTimeout limits the build of all images, which downloads Debian's packages the first time.
const buildTimeout = 20 * time.Minute

// projectLabel, followed by a project's name, marks everything that Compose creates.
const projectLabel = "com.docker.compose.project="

// removalScript removes a project. The path is relative to the root of the repository.
const removalScript = "scripts/remove-compose-project"

// newContainerEngine finds a running engine and either version of compose.
func newContainerEngine(ctx context.Context, env []string) (*containerEngine, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("iptables in the namespaces of containers needs root")
	}
	if _, err := exec.LookPath("iptables-restore"); err != nil {
		return nil, fmt.Errorf("install iptables: %w", err)
	}
	e := &containerEngine{project: *projectFlag, env: append(os.Environ(), env...), composeMu: new(sync.Mutex)}
	for _, docker := range []string{"docker", "/usr/bin/docker"} { // the second path helps if another program shadows Debian's
		if _, err := runCommand(ctx, e.env, docker, "version", "--format", "{{.Server.Version}}"); err == nil {
			e.docker = docker
			break
		}
	}
	if e.docker == "" {
		return nil, errors.New("no container engine answers: start dockerd, or use scripts/with-docker")
	}
	for _, compose := range [][]string{{e.docker, "compose"}, {"docker-compose"}} {
		if _, err := runCommand(ctx, e.env, compose[0], append(compose[1:], "version")...); err == nil {
			e.compose = compose
			return e, nil
		}
	}
	return nil, errors.New("no docker-compose: install Debian's docker-compose, or the compose plugin")
}

// withEnv returns a copy of the engine with additional environment variables.
func (e *containerEngine) withEnv(env ...string) *containerEngine {
	more := *e
	more.env = append(slices.Clip(e.env), env...)
	return &more
}

// runCompose runs a compose command on the project. Commands run one at a time, because each
// command first lists all containers, and fails if a concurrent command removes one of these
// containers.
func (e *containerEngine) runCompose(ctx context.Context, args ...string) (string, error) {
	e.composeMu.Lock()
	defer e.composeMu.Unlock()
	all := append(append([]string{}, e.compose[1:]...), "-p", e.project, "-f", composeFile)
	return runCommand(ctx, e.env, e.compose[0], append(all, args...)...)
}

// runDocker runs a docker command.
func (e *containerEngine) runDocker(ctx context.Context, args ...string) (string, error) {
	return runCommand(ctx, e.env, e.docker, args...)
}

// containerID returns the id of a service's container, running or not.
func (e *containerEngine) containerID(ctx context.Context, service string) (string, error) {
	out, err := e.runDocker(ctx, "ps", "-aq", "--no-trunc", "--filter", "label="+projectLabel+e.project,
		"--filter", "label=com.docker.compose.service="+service)
	if err == nil && len(strings.Fields(out)) != 1 {
		err = fmt.Errorf("%s has %d containers, want one", service, len(strings.Fields(out)))
	}
	return out, err
}

// allContainerIDs returns the ids of all containers of the project.
func (e *containerEngine) allContainerIDs(ctx context.Context) ([]string, error) {
	out, err := e.runDocker(ctx, "ps", "-aq", "--filter", "label="+projectLabel+e.project)
	return strings.Fields(out), err
}

// removeProject removes everything that the project has created. It returns an error if anything is
// left.
func (e *containerEngine) removeProject(ctx context.Context) error {
	_, err := runCommand(ctx, e.env, "../../"+removalScript, e.project)
	return err
}

// build calls a function that builds images, first with the engine's default builder. That builder
// fails if buildx is too old for Compose, or cannot see the local base image. The deprecated builder
// is tried then.
func (e *containerEngine) build(ctx context.Context, buildWith func(context.Context, *containerEngine) error) error {
	ctx, cancel := context.WithTimeout(ctx, buildTimeout)
	defer cancel()
	err := buildWith(ctx, e)
	if err == nil || ctx.Err() != nil {
		return err
	}
	fmt.Println("Docker's default builder has failed. Trying the older one, which can take several minutes.")
	if olderErr := buildWith(ctx, e.withEnv("DOCKER_BUILDKIT=0", "COMPOSE_DOCKER_CLI_BUILD=0", "COMPOSE_BAKE=false")); olderErr != nil {
		return errors.Join(err, olderErr)
	}
	return nil
}

// describe names the versions of the engine and of Compose, and the image store.
func (e *containerEngine) describe(ctx context.Context) (string, error) {
	engine, engineErr := e.runDocker(ctx, "info", "--format", "Docker {{.ServerVersion}} ({{.Driver}})")
	compose, composeErr := e.runCompose(ctx, "version", "--short")
	return engine + " and Compose " + compose, errors.Join(engineErr, composeErr)
}

// runCommand runs a command at a lower priority than the fleet. A compose command uses a second of
// processor time, which would otherwise delay the nodes.
func runCommand(ctx context.Context, env []string, name string, args ...string) (string, error) {
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, commandTimeout)
		defer cancel()
	}
	cmd := exec.CommandContext(ctx, "nice", append([]string{"-n", "10", name}, args...)...)
	cmd.Env = env
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		// Compose prints its progress first, and the cause last.
		end := stderr.String()[max(0, stderr.Len()-1000):]
		err = fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, end)
	}
	return strings.TrimSpace(string(out)), err
}

// readLogs returns a container's standard output and standard error. The args are passed to docker
// logs.
func (e *containerEngine) readLogs(ctx context.Context, id string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, e.docker, append(append([]string{"logs"}, args...), id)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("docker logs %s: %w", id, err)
	}
	return out, err
}
