package podspec

import (
	"errors"
	"io/fs"
	"maps"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// envFileCases give the value of K in a file.
var envFileCases = []struct {
	text, want string
	err        error
}{
	{text: "K='v'", want: "v"},
	{text: "\n # K='no'\n\tK='v' # it's so\n", want: "v"},
	{text: `K='$A \n "#" ='`, want: `$A \n "#" =`},
	{text: "K='a\r\n # b'\r\n", want: "a\n # b"},
	{text: "K='first'\nK='second'\nbroken", want: "first"},
	{text: "K=''", err: errNoSuchKey},
	{text: "K=''\nK='second'\nbroken", err: errNoSuchKey},
	{text: "K= # nothing", err: errNoSuchKey},
	{text: "A='\nK=\n'", err: errNoSuchKey},
	{text: "broken\nK='v'", err: errNoAssignment},
	{text: "K=v", err: errNoAssignment},
	{text: `K="v"`, err: errNoAssignment},
	{text: "K ='v'", err: errNoAssignment},
	{text: "K= 'v'", err: errNoAssignment},
	{text: "='v'", err: errNoAssignment},
	{text: "K='v", err: errOpenQuote},
	{text: "K='v'#", err: errAfterValue},
	{text: "K='v' A='w'", err: errAfterValue},
	{text: "K='\x00'", err: errNULInValue},
}

var onlyK = map[string]bool{"K": true}

func TestParseEnvFile(t *testing.T) {
	for _, c := range envFileCases {
		got, err := parseEnvFile(c.text, onlyK).value("K")
		if got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%q: got %q and %v, want %q and %v", c.text, got, err, c.want, c.err)
		}
	}
	err := parseEnvFile("A='\n'\n\nK=secret\n", onlyK).err
	if want := "line 4: " + errNoAssignment.Error(); err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

// FuzzParseEnvFile requires that the parsed values can be written and parsed again.
func FuzzParseEnvFile(f *testing.F) {
	for _, c := range envFileCases {
		f.Add(c.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		values := parseEnvFile(text, onlyK).values
		var written strings.Builder
		for key, value := range values {
			written.WriteString(key + "='" + strings.ReplaceAll(value, "\n", "\r\n") + "'\n")
		}
		again := parseEnvFile(written.String(), onlyK)
		if again.err != nil || !maps.Equal(again.values, values) {
			t.Errorf("%q became %q, %v", values, again.values, again.err)
		}
	})
}

type knownFiles map[string]string

func (k knownFiles) ReadFile(_ *corev1.Pod, _, path string, limit int) ([]byte, error) {
	text, ok := k[path]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return []byte(text[:min(len(text), limit)]), nil
}

func TestEnvFromFiles(t *testing.T) {
	half := "K='v'\n" + strings.Repeat("#", maxEnvFilesSize/2)
	source := EnvSource{Files: knownFiles{
		"good": "K='$(V)'", "empty": "", "broken": "K=v", "half": half, "other-half": half,
		"long": "K='" + strings.Repeat("x", maxStringSize) + "'", "blank": "K=''",
	}}
	for _, test := range []struct {
		paths    string
		optional bool
		want     string
		err      error
	}{
		{paths: "half good", want: "V=$(V)"},
		{paths: "absent empty blank", optional: true},
		{paths: "absent", err: fs.ErrNotExist},
		{paths: "empty", err: errNoSuchKey},
		{paths: "broken", optional: true, err: errNoAssignment},
		{paths: "long", err: errStringTooLong},
		{paths: "half half half", want: "V=v"},
		{paths: "half other-half", optional: true, err: errEnvFilesTooLarge},
	} {
		var c corev1.Container
		for path := range strings.FieldsSeq(test.paths) {
			ref := &corev1.FileKeySelector{VolumeName: "v", Path: path, Key: "K", Optional: &test.optional}
			c.Env = append(c.Env, corev1.EnvVar{Name: "V", ValueFrom: &corev1.EnvVarSource{FileKeyRef: ref}})
		}
		env, err := source.Build(t.Context(), &corev1.Pod{}, &c)
		if !errors.Is(err, test.err) {
			t.Errorf("%s: got %v, want %v", test.paths, err, test.err)
		} else if err == nil && strings.Join(env.list(), " ") != test.want {
			t.Errorf("%s: got %q, want %q", test.paths, env.list(), test.want)
		}
	}
}

func TestEnvFileKeepsOnlyReferencedKeys(t *testing.T) {
	files := envFiles{source: knownFiles{"one": "A='a'\nB='b'\nC='c'\nD='d'"}, env: []corev1.EnvVar{{Name: "D"}}}
	for key, path := range map[string]string{"A": "one", "B": "one", "C": "other"} {
		ref := &corev1.FileKeySelector{VolumeName: "v", Path: path, Key: key}
		files.env = append(files.env, corev1.EnvVar{ValueFrom: &corev1.EnvVarSource{FileKeyRef: ref}})
	}
	got := files.read(envFileName{"v", "one"})
	if want := map[string]string{"A": "a", "B": "b"}; got.err != nil || !maps.Equal(got.values, want) {
		t.Errorf("got %q and %v, want %q", got.values, got.err, want)
	}
}
