package backupcmd

import (
	"strings"
	"testing"
)

func TestParseCredentials(t *testing.T) {
	for text, want := range map[string]string{
		"aws_access_key_id=key\naws_secret_access_key=hidden=":                                                           "key hidden=",
		"# keys\r\nexport AWS_ACCESS_KEY_ID='key'\r\nexport AWS_SECRET_ACCESS_KEY=\"hidden\"\r\n":                        "key hidden",
		"[only]\naws_access_key_id = key\naws_secret_access_key = hidden":                                                "key hidden",
		"[other]\naws_access_key_id=a\n[default]\naws_access_key_id=key\naws_secret_access_key=hidden":                   "key hidden",
		"[a]\naws_access_key_id=a\naws_secret_access_key=hidden\n[b]\naws_access_key_id=b\naws_secret_access_key=hidden": "several profiles",
		"key:hidden":                   "line 1",
		"aws_secret_access_key=hidden": "needs the two lines",
	} {
		keys, err := parseCredentials(text)
		if err == nil && keys.AccessKey+" "+keys.SecretKey != want || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden")) {
			t.Errorf("%q: %+v, %v; want %s", text, keys, err, want)
		}
	}
}

func FuzzParseCredentials(f *testing.F) {
	f.Add("[default]\naws_access_key_id=a\naws_secret_access_key=b")
	f.Fuzz(func(t *testing.T, text string) {
		if keys, err := parseCredentials(text); err == nil && (keys.SecretKey == "" || !strings.Contains(text, keys.SecretKey)) {
			t.Errorf("%q: %+v", text, keys)
		}
	})
}
