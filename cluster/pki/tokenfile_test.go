package pki

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTokenFileAsPeopleSaveIt(t *testing.T) {
	secret := strings.Repeat("A", 43)
	token := strings.Join([]string{tokenVersion, "agent", secret, "0123456789ab", secret}, ".")
	path := filepath.Join(t.TempDir(), "token")
	for text, refusal := range map[string]string{
		"\ufeff" + token + "\r\n": "",
		"\xff\xfe" + strings.Join(strings.Split(token+"\n", ""), "\x00") + "\x00": "",
		"# for workers\n\n \"" + token + "\" \n":                                  "",
		token[:80] + "\n" + token[80:]:                                            "",
		token + "\n" + token:                                                      "more than one",
		token[:80]:                                                                "truncated",
		"\n":                                                                      "empty",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := ReadToken(path)
		if refusal == "" && got.Reveal() != token || refusal != "" && (err == nil || !strings.Contains(err.Error(), refusal)) {
			t.Errorf("%q: %v", text, err)
		}
	}
	if _, err := ReadToken(token); err == nil || strings.Contains(err.Error(), secret) || !strings.Contains(err.Error(), "not the token itself") {
		t.Errorf("a token as the path: %v", err)
	}
}
