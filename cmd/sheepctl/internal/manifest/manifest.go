// Package manifest reads a kubectl command's manifests before the command does, and names the line
// and the cause of tabs, code fences and no-break spaces. All other errors are left to kubectl.
package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/cli-runtime/pkg/resource"

	"github.com/shepherd-project/shepherd/api/base/input"
)

// CheckBefore makes all commands of the tree that take --filename check their files first, so that
// a mistake in one of them changes no object.
func CheckBefore(cmd *cobra.Command, warnings io.Writer) {
	for _, child := range cmd.Commands() {
		CheckBefore(child, warnings)
	}
	if cmd.Flags().Lookup("filename") == nil && cmd.PersistentFlags().Lookup("filename") == nil {
		return
	}
	preRunE, preRun := cmd.PreRunE, cmd.PreRun
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if err := (checker{warnings}).command(cmd.Flags()); err != nil {
			return err
		}
		if preRunE != nil {
			return preRunE(cmd, args)
		}
		if preRun != nil {
			preRun(cmd, args)
		}
		return nil
	}
}

type checker struct{ warnings io.Writer }

func (c checker) command(flags *pflag.FlagSet) error {
	files, isList := flags.Lookup("filename").Value.(pflag.SliceValue)
	if !isList || flags.Changed("raw") { // the body of --raw need not be YAML
		return nil
	}
	paths := files.GetSlice()
	recursive, _ := flags.GetBool("recursive") // false for a command without it
	var errs []error
	for i, path := range paths {
		info, err := os.Stat(path)
		if path == "-" || err == nil && info.Mode()&fs.ModeNamedPipe != 0 {
			paths[i], err = c.stream(path, slices.Contains(paths, "-"))
			errs = append(errs, err)
			continue
		}
		matches := []string{path}
		if err != nil {
			matches, _ = filepath.Glob(path) // kubectl reports a bad pattern
		}
		for _, match := range matches {
			errs = append(errs, c.tree(match, recursive))
		}
	}
	if patch := flags.Lookup("patch-file"); patch != nil && patch.Changed {
		errs = append(errs, c.tree(patch.Value.String(), false))
	}
	if dir := flags.Lookup("kustomize"); dir != nil && dir.Changed {
		errs = append(errs, c.kustomization(dir.Value.String(), map[string]bool{}))
	}
	return errors.Join(append(errs, files.Replace(paths))...)
}

// tree checks a file, or the files of a directory that kubectl would read.
func (c checker) tree(root string, recursive bool) error {
	var errs []error
	walkErr := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil: // kubectl reports it
		case entry.IsDir() && path != root && !recursive:
			return fs.SkipDir
		case path == root || slices.Contains(resource.FileExtensions, filepath.Ext(path)):
			if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
				text, _ := os.ReadFile(path) // kubectl reports that, too
				errs = append(errs, c.check(path, text))
			}
		}
		return nil
	})
	return errors.Join(append(errs, walkErr)...)
}

// stream checks what can be read only once, and passes it on as standard input. It returns the name
// under which kubectl finds it. A named pipe stays unread if standard input is taken.
func (c checker) stream(path string, stdinTaken bool) (_ string, err error) {
	var text []byte
	switch {
	case path == "-":
		path = "standard input"
		text, err = io.ReadAll(os.Stdin)
	case stdinTaken:
		return path, nil
	default:
		text, err = os.ReadFile(path)
	}
	if err == nil {
		err = c.check(path, text)
	}
	r, w, pipeErr := os.Pipe()
	if pipeErr != nil {
		return path, pipeErr
	}
	go func() {
		defer w.Close()
		_, _ = w.Write(text) // it fails only if nobody reads any more
	}()
	os.Stdin = r
	return "-", err
}

func (c checker) check(name string, text []byte) error {
	text, err := input.UTF8(text)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	parseErr := parse(text)
	doubt, err := input.CheckYAML(text, parseErr)
	if doubt != nil {
		fmt.Fprintf(c.warnings, "Warning: %s: %v\n", name, doubt)
	}
	if err == parseErr {
		return nil
	}
	return fmt.Errorf("%s: %w", name, err)
}

// parse reads all documents as kubectl does.
func parse(text []byte) error {
	for d := yaml.NewYAMLOrJSONDecoder(bytes.NewReader(text), 4096); ; {
		if err := d.Decode(new(json.RawMessage)); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
}
