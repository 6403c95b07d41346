package executor

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// self is the path from which this program was started. An upgrade may replace that file.
var self string

// loginDir is where the session has begun, usually the user's home. It is empty if that is unknown.
var loginDir string

// Main serves a client on standard input and output. With a role as its argument, it is the timer of a trial.
func Main(args []string) (err error) {
	if self, err = os.Executable(); err != nil {
		return err
	}
	loginDir, _ = os.Getwd() // it fails if the directory was deleted
	if err := resetEnvironment(); err != nil {
		return err
	}
	if len(args) > 0 {
		return expireTrial(layout.Role(args[0]))
	}
	// Calls are finished if the connection breaks. Ignored signals would be inherited by programs.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGPIPE)
	return newServer().Serve(os.Stdin, os.Stdout)
}

// resetEnvironment undoes what start-up files may have set. The variables of a proxy stay, for the package manager.
func resetEnvironment() error {
	syscall.Umask(0o022)
	errs := []error{os.Chdir("/"), os.Setenv("PATH", remote.Path)}
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "SHEPHERD_") || strings.HasPrefix(name, "SYSTEMD_") {
			errs = append(errs, os.Unsetenv(name))
		}
	}
	return errors.Join(errs...)
}

func isUploaded() bool { return strings.Contains(self, "/"+remote.UploadName) }

func newServer() remote.Server {
	s := remote.Server{}
	remote.Handle(s, remote.Read, readFile)
	handle(s, remote.Write, func(c *remote.Call, f remote.File) error { return write(f, c.Input) })
	remote.Handle(s, remote.Stat, plain(stat))
	remote.Handle(s, remote.List, plain(list))
	remote.Handle(s, remote.Sum, plain(sum))
	handle(s, remote.MakeDir, func(_ *remote.Call, dir string) error { return os.MkdirAll(dir, 0o700) })
	handle(s, remote.Remove, remove)
	handle(s, remote.MakeStage, makeStage)
	handle(s, remote.RemoveOtherStages, removeOtherStages)
	remote.Handle(s, remote.Reuse, plain(reuse))

	handle(s, remote.Run, runProgram)
	handle(s, remote.RunAndMark, runAndMark)
	handle(s, remote.RunCommand, runCommand)
	remote.Handle(s, remote.Reboot, plain(reboot))
	handle(s, remote.ReplacePrograms, replacePrograms)
	remote.Handle(s, remote.EnsureRestic, ensureRestic)
	remote.Handle(s, remote.CheckDRBD, checkDRBD)
	remote.Handle(s, remote.InstallDRBD, installDRBD)

	remote.Handle(s, remote.Inspect, plain(inspect))
	handle(s, remote.SetAside, setAside)
	remote.Handle(s, remote.ReadOldServers, plain(backup.OldServers.Read))
	handle(s, remote.ReplaceConfig, replaceConfig)
	remote.Handle(s, remote.BeginTrial, plain(beginTrial))
	handle(s, remote.ExtendTrial, extendTrial)
	handle(s, remote.ConfirmTrial, confirmTrial)
	remote.Handle(s, remote.RejectTrial, plain(rejectTrial))

	handle(s, remote.Dial, dial)
	remote.Handle(s, remote.Reach, reach)
	handle(s, remote.Listen, listen)
	remote.Handle(s, remote.Source, source)
	remote.Handle(s, remote.CheckFirewall, checkFirewall)

	remote.Handle(s, remote.Measure, measure)
	remote.Handle(s, remote.CheckVolume, checkVolume)
	remote.Handle(s, remote.Free, plain(free))
	handle(s, remote.Pack, pack)
	handle(s, remote.Unpack, unpack)
	remote.Handle(s, remote.Digest, digest)
	handle(s, remote.Switch, switchDirs)
	return s
}

// handle adds an operation without a result.
func handle[In any](s remote.Server, op remote.Op[In, remote.None], do func(*remote.Call, In) error) {
	remote.Handle(s, op, func(c *remote.Call, in In) (remote.None, error) { return remote.None{}, do(c, in) })
}

// plain adapts an operation that needs nothing of its call.
func plain[In, Out any](do func(In) (Out, error)) func(*remote.Call, In) (Out, error) {
	return func(_ *remote.Call, in In) (Out, error) { return do(in) }
}

// say writes a line of progress. The work goes on if the client has gone.
func say(c *remote.Call, format string, args ...any) { fmt.Fprintf(c.Output, format+"\n", args...) }
