package ingress

import (
	"errors"
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// reasonPasswords is the Problem of an Ingress whose Secret for basic authentication lacks users.
const reasonPasswords = "PasswordsUnavailable"

// Passwords are the users of a Secret. The zero value has none.
type Passwords struct {
	// Hashes are by user.
	Hashes map[string]string
	// skipped counts the users whose hash the proxy does not accept.
	skipped int
}

const maxPasswordsBytes = 256 << 10

// passwordHash matches what the proxy can check in about a second: bcrypt up to cost 14, MD5 and SHA crypt, and SHA-1.
var passwordHash = regexp.MustCompile(`^(?:\$2[aby]\$(?:0[4-9]|1[0-4])\$[./\w]{53}|\$(?:1|apr1)\$[^$]{0,8}\$[./\w]{22}|` +
	`\$[56]\$(?:rounds=\d{4,6}\$)?[^$]{0,16}\$[./\w]{43,86}|\{S?SHA\}[+/\w]{27,100}={0,2})$`)

// ParsePasswords reads the htpasswd file in a Secret's key "auth". Without one, each key is a user.
func ParsePasswords(s *corev1.Secret) (p Passwords) {
	add := func(user, hash string) {
		switch hash = strings.TrimSpace(hash); {
		case len(user) > 255 || len(hash) > 255 || !passwordHash.MatchString(hash):
			p.skipped++
		case p.Hashes == nil:
			p.Hashes = map[string]string{user: hash}
		case p.Hashes[user] == "": // the first line counts
			p.Hashes[user] = hash
		}
	}
	file := string(s.Data["auth"])
	if !strings.Contains(file, ":") {
		for user, hash := range s.Data {
			add(user, string(hash))
		}
		if p.skipped > 0 { // it has other secrets, which ingress nodes must not read
			return Passwords{}
		}
		return p
	}
	for line := range strings.Lines(file) {
		if fields := strings.Split(line, ":"); len(fields) > 1 && line[0] != '#' {
			add(fields[0], fields[1])
		}
	}
	return p
}

func readBasicAuth(r *reader) {
	if !r.has("auth-type") && !r.has("auth-secret") && r.has("auth-url") { // only a realm
		return
	}
	if !strings.EqualFold(r.text("auth-type"), "basic") {
		r.check("auth-type", errors.New(`it must be "basic"`))
	}
	r.choice("auth-secret-type", "auth-file", "auth-map") // the Secret's keys tell them apart
	name := strings.TrimPrefix(r.text("auth-secret"), r.namespace+"/")
	if len(validation.IsDNS1123Subdomain(name)) > 0 {
		r.check("auth-secret", errors.New("with "+nginxPrefix+"auth-type, it must name a Secret in the namespace of the Ingress"))
		return
	}
	r.passwords = Name{Namespace: r.namespace, Name: name}
	r.access.Basic = &routetable.BasicAuth{Passwords: r.passwords.String(), Realm: r.headerValue("auth-realm", "")}
}

// loadPasswords returns the Secret of the basic authentication, or the zero value. It is charged once.
func (t *ingressTranslator) loadPasswords() Name {
	name := t.options.passwords
	if name.Name == "" || t.refusal != nil {
		return Name{}
	}
	p, known := t.passwords[name]
	if !known {
		p = t.KeyPair(name).Passwords
		if size := jsonBytes(&p.Hashes); size > maxPasswordsBytes || t.charge(name.Namespace, usage{certificateBytes: size}) != nil {
			p = Passwords{}
		}
		t.passwords[name] = p
	}
	const remedy = "Its key auth must be a file of `htpasswd -B`"
	if len(p.Hashes) == 0 {
		t.warn(problemf(reasonPasswords, "All requests get 503: Secret %s does not exist, has no usable password hash, or exceeds %d KiB or the namespace's limit. %s", name.Name, maxPasswordsBytes>>10, remedy))
	} else if p.skipped > 0 {
		t.warn(problemf(reasonPasswords, "%d of the users in Secret %s cannot sign in, because of the format or the cost of their hash. %s", p.skipped, name.Name, remedy))
	}
	return name
}

func (b *builder) grantPasswords(name Name) {
	if name.Name == "" {
		return
	}
	b.out.Secrets.Set(name, true)
	b.out.Grant(name.Namespace, wire.GrantedSecrets, name.Name)
	b.out.Table.Passwords.Set(name.String(), b.passwords[name].Hashes)
}
