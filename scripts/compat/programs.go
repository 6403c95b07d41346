package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

var (
	helpFlag = regexp.MustCompile(`(?m)^ {2,6}(?:(-\w), )?(--[\w-]+)`)
	// clientDefault matches a flag in kubectl's help, daemonDefault one in pflag's or in that of
	// `shepherd install`, which puts the value right after the name.
	clientDefault = regexp.MustCompile(`^=(.*):\n`)
	daemonDefault = regexp.MustCompile(`^(\d\w*) |.*\(default (.*)\)$`)
	daemonCommand = regexp.MustCompile(`(?m)^  shepherd ([a-z][\w-]*)`)
	commandList   = regexp.MustCompile(`(?m)^\S.*Commands.*:\n(?: .*\n)+`)
	listedCommand = regexp.MustCompile(`(?m)^  ([a-z][\w-]*) `)
)

// programs asks the built programs, so that only what a user can reach counts.
type programs struct {
	ctx             context.Context
	bin, dir        string
	found, released set
}

// scanPrograms adds subcommands, flags, configuration keys, exit codes, and the routes of API discovery.
func scanPrograms(source, bin string, found, released set) (err error) {
	dir, err := os.MkdirTemp("", "compat")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if bin == "" {
		bin = dir
		if out, err := exec.Command("go", "build", "-C", source, "-ldflags=-s -w", "-o", bin+"/", "./cmd/shepherd", "./cmd/sheepctl").CombinedOutput(); err != nil {
			return fmt.Errorf("build: %w\n%s", err, out)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	p := programs{ctx, bin, dir, found, released}
	return errors.Join(p.daemon(), p.configKeys(), p.client("sheepctl"), p.exitCodes("", usageErrors), p.server())
}

// command prepares a command line, in which ~ stands for the temporary directory.
func (p programs) command(line string, args ...string) *exec.Cmd {
	words := strings.Fields(line)
	for i, word := range words {
		words[i] = strings.Replace(word, "~", p.dir, 1)
	}
	cmd := exec.CommandContext(p.ctx, filepath.Join(p.bin, words[0]), append(words[1:], args...)...)
	cmd.Env = []string{"HOME=" + p.dir, "KUBECONFIG=" + filepath.Join(p.dir, "data", "admin.kubeconfig")}
	cmd.Env = append(cmd.Env, "GOGC=1000") // a third of a short command is garbage collection
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (p programs) run(line string, args ...string) (string, error) {
	out, err := p.command(line, args...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", line, err, out)
	}
	return string(out), err
}

// help adds a command and its own flags with their defaults, and returns its help text.
func (p programs) help(command string) (string, error) {
	text, err := p.run(command, "--help")
	if err != nil {
		return "", err
	}
	p.found.add("command", command)
	all := helpFlag.FindAllStringSubmatchIndex(text, -1)
	for i, m := range helpFlag.FindAllStringSubmatch(text, -1) {
		end := len(text)
		if i+1 < len(all) {
			end = all[i+1][0]
		}
		own := func(name string) bool { return name != "" && !p.found["flag "+strings.Fields(command)[0]+" "+name] }
		if own(m[1]) {
			p.found.add("flag", command, m[1])
		}
		if own(m[2]) {
			p.found.add("flag", command, m[2])
			if value := defaultOf(command, text[all[i][1]:end]); value != "" {
				p.found.add("default", command, m[2], "is", strings.ReplaceAll(value, p.dir, "~"))
			}
		}
	}
	for _, name := range p.released.after("flag " + command + " -") { // help hides deprecated flags
		if !p.found["flag "+command+" -"+name] && p.command(command, "-"+name+"=0", "--help").Run() == nil {
			p.found.add("flag", command, "-"+name)
			for _, value := range p.released.after("default " + command + " -" + name + " is ") { // and their defaults
				p.found.add("default", command, "-"+name, "is", value)
			}
		}
	}
	return text, nil
}

// defaultOf reads a flag's default from the help that follows its name. It returns "" for a flag in
// an example.
func defaultOf(command, help string) string {
	if strings.HasPrefix(command, "sheepctl") {
		if m := clientDefault.FindStringSubmatch(help); m != nil {
			return cmp.Or(m[1], "zero")
		}
		return ""
	}
	paragraph, _, _ := strings.Cut(help, "\n\n")
	if m := daemonDefault.FindStringSubmatch(strings.Join(strings.Fields(paragraph), " ")); m != nil {
		return m[1] + m[2]
	}
	return "zero" // which pflag does not print
}

func (p programs) daemon() error {
	text, err := p.help("shepherd")
	for _, m := range daemonCommand.FindAllStringSubmatch(text, -1) {
		if _, err := p.help("shepherd " + m[1]); err != nil {
			return err
		}
	}
	return err
}

func (p programs) client(command string) error {
	text, err := p.help(command)
	subcommands := listedCommand.FindAllStringSubmatch(strings.Join(commandList.FindAllString(text, -1), ""), -1)
	if command == "sheepctl" {
		subcommands = append(subcommands, []string{"", "options"}) // lists the global flags
	}
	for _, m := range subcommands {
		err = errors.Join(err, p.client(command+" "+m[1]))
	}
	return err
}

// configKeys gives the daemon a file in which every key has a value that none accepts. It
// complains of each value, or that there is no such key.
func (p programs) configKeys() error {
	keys := set{}
	for _, key := range slices.Concat(p.found.after("flag shepherd --"), p.released.after("config ")) {
		keys.add(key)
	}
	const value = ": [[a, b]]\n"
	path := filepath.Join(p.dir, "keys.yaml")
	if err := os.WriteFile(path, []byte(strings.Join(keys.sorted(), value)+value), 0o600); err != nil {
		return err
	}
	text, err := p.run("shepherd --config", path)
	if err == nil {
		return errors.New("shepherd accepted a configuration file with invalid values")
	}
	for key := range keys {
		if strings.Contains(text, ": "+key+": the items of the list") {
			p.found.add("config", key)
		}
	}
	return nil
}
