package podspec

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// maxEnvFilesSize limits all env files of one container together, in bytes.
const maxEnvFilesSize = 1 << 20

// These errors appear in events and in the pod's status, so they never quote the file.
var (
	errEnvFilesTooLarge = fmt.Errorf("the container's env files exceed the limit of %d bytes", maxEnvFilesSize)
	errNoSuchKey        = errors.New("the key is missing, or its value is empty")
	errNULInValue       = errors.New("the value contains a NUL byte")
	errNoAssignment     = errors.New("expected KEY='value', with single quotes and no space around =")
	errOpenQuote        = errors.New("the value has no closing quote")
	errAfterValue       = errors.New("only a space and a # comment may follow the value")
)

// Files reads up to limit bytes of a file in a pod's volume. The error for a missing file is fs.ErrNotExist.
type Files interface {
	ReadFile(pod *corev1.Pod, volume, path string, limit int) ([]byte, error)
}

// envFiles resolves the fileKeyRefs of one container start. It reads each file once, so variables
// that belong together come from the same version of it.
type envFiles struct {
	source Files
	pod    *corev1.Pod
	env    []corev1.EnvVar
	parsed map[envFileName]envFile
	size   int // of the files that were read, in bytes
}

type envFileName struct{ volume, path string }

// envFile has the values that precede a file's first error. As in Kubernetes, those can be used.
type envFile struct {
	values map[string]string
	err    error
}

// lookup returns the referenced value. ok is false if an optional file or key is missing.
func (f *envFiles) lookup(ref *corev1.FileKeySelector) (value string, ok bool, err error) {
	name := envFileName{ref.VolumeName, ref.Path}
	if _, known := f.parsed[name]; !known {
		f.parsed[name] = f.read(name)
	}
	value, err = f.parsed[name].value(ref.Key)
	missing := errors.Is(err, errNoSuchKey) || errors.Is(err, fs.ErrNotExist)
	if missing && isTrue(ref.Optional) {
		return "", false, nil
	}
	if err != nil {
		return "", false, fmt.Errorf("key %s of file %s in volume %s: %w", ref.Key, ref.Path, ref.VolumeName, err)
	}
	return value, true, nil
}

func (f *envFiles) read(name envFileName) envFile {
	data, err := f.source.ReadFile(f.pod, name.volume, name.path, maxEnvFilesSize-f.size+1)
	if err != nil {
		return envFile{err: err}
	}
	f.size += len(data)
	if f.size > maxEnvFilesSize {
		return envFile{err: errEnvFilesTooLarge}
	}
	return parseEnvFile(string(data), f.referencedKeys(name))
}

func (f *envFiles) referencedKeys(name envFileName) map[string]bool {
	keys := map[string]bool{}
	for _, v := range f.env {
		if v.ValueFrom == nil {
			continue
		}
		if ref := v.ValueFrom.FileKeyRef; ref != nil && ref.VolumeName == name.volume && ref.Path == name.path {
			keys[ref.Key] = true
		}
	}
	return keys
}

func (f envFile) value(key string) (string, error) {
	value, found := f.values[key]
	switch {
	case !found && f.err != nil:
		return "", f.err
	case value == "": // The kubelet treats an empty value as a missing key.
		return "", errNoSuchKey
	case len(value) >= maxStringSize:
		return "", errStringTooLong
	case strings.ContainsRune(value, 0):
		return "", errNULInValue
	}
	return value, nil
}

const blanks = " \t"

// parseEnvFile reads assignments of the form KEY='value', between empty lines and # comments. A
// value is literal and may span lines. The first assignment to a key counts. Only the given keys are kept.
func parseEnvFile(text string, keys map[string]bool) envFile {
	text = strings.ReplaceAll(text+"\n", "\r\n", "\n")
	file := envFile{values: map[string]string{}}
	for rest := text; ; {
		rest = strings.TrimLeft(rest, blanks+"\n")
		if rest == "" {
			return file
		}
		if rest[0] == '#' {
			_, rest, _ = strings.Cut(rest, "\n")
			continue
		}
		key, value, after, err := cutAssignment(rest)
		if err != nil {
			line := 1 + strings.Count(strings.TrimSuffix(text, rest), "\n")
			file.err = fmt.Errorf("line %d: %w", line, err)
			return file
		}
		if _, repeated := file.values[key]; keys[key] && !repeated {
			file.values[key] = value
		}
		rest = after
	}
}

// cutAssignment parses the assignment with which text begins, and returns the lines after it.
func cutAssignment(text string) (key, value, rest string, err error) {
	key, rest, found := strings.Cut(text, "=")
	if !found || key == "" || strings.Contains(key, "\n") || key != strings.TrimRight(key, blanks) {
		return "", "", "", errNoAssignment
	}
	rest, quoted := strings.CutPrefix(rest, "'")
	if quoted {
		value, rest, found = strings.Cut(rest, "'")
		if !found {
			return "", "", "", errOpenQuote
		}
	}
	tail, rest, _ := strings.Cut(rest, "\n")
	switch {
	case isLineEnd(tail):
		return key, value, rest, nil
	case quoted:
		return "", "", "", errAfterValue
	}
	return "", "", "", errNoAssignment
}

// isLineEnd reports whether a shell would ignore the rest of a line. A comment needs a blank before it.
func isLineEnd(tail string) bool {
	word := strings.TrimLeft(tail, blanks)
	return word == "" || (word[0] == '#' && word != tail)
}
