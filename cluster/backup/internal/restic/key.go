// Package restic runs the program restic, and implements the parts of its repository format that
// need no program: keys, a new repository, and reading a snapshot in order to verify it. The format
// is that of restic's design document, version 2.
package restic

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"sync"
	"time"

	//lint:ignore SA1019 restic's format prescribes Poly1305-AES
	"golang.org/x/crypto/poly1305"
	"golang.org/x/crypto/scrypt"
)

// ErrDecrypt is returned for a wrong key or password, and for damaged data.
var ErrDecrypt = errors.New("it cannot be decrypted")

// Key is a repository's master key: 32 bytes for AES-256, and 16 each for k and r of Poly1305-AES.
type Key [64]byte

// NewKey returns a random key.
func NewKey() (k Key) {
	_, _ = rand.Read(k[:]) // never fails: crypto/rand ends the process instead
	return k
}

// MarshalText returns hexadecimal digits.
func (k Key) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, k[:]), nil }

// UnmarshalText is the reverse of MarshalText.
func (k *Key) UnmarshalText(text []byte) error {
	if hex.DecodedLen(len(text)) != len(k) {
		return errors.New("a restic key has the wrong length")
	}
	_, err := hex.Decode(k[:], text)
	return err
}

// ID returns the name of a file or blob with this content.
func ID(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

var idPattern = regexp.MustCompile(`^[0-9a-f]{64}$`)

// IsID reports whether ID could have returned the text.
func IsID(text string) bool { return idPattern.MatchString(text) }

func newAES(key []byte) cipher.Block {
	block, err := aes.NewCipher(key)
	if err != nil {
		panic(err) // the lengths are constants
	}
	return block
}

func (k Key) macKey(nonce []byte) *[32]byte {
	var key [32]byte
	copy(key[:16], k[48:])
	newAES(k[32:48]).Encrypt(key[16:], nonce)
	return &key
}

// seal returns the nonce, the ciphertext and its MAC.
func (k Key) seal(nonce, plain []byte) []byte {
	out := make([]byte, aes.BlockSize+len(plain), aes.BlockSize+len(plain)+poly1305.TagSize)
	copy(out, nonce)
	cipher.NewCTR(newAES(k[:32]), nonce).XORKeyStream(out[aes.BlockSize:], plain)
	var mac [poly1305.TagSize]byte
	poly1305.Sum(&mac, out[aes.BlockSize:], k.macKey(nonce))
	return append(out, mac[:]...)
}

// Encrypt is the reverse of Decrypt.
func (k Key) Encrypt(plain []byte) []byte {
	nonce := make([]byte, aes.BlockSize)
	_, _ = rand.Read(nonce) // never fails
	return k.seal(nonce, plain)
}

// Decrypt returns the content of a file or blob.
func (k Key) Decrypt(sealed []byte) ([]byte, error) {
	end := len(sealed) - poly1305.TagSize
	if end < aes.BlockSize {
		return nil, ErrDecrypt
	}
	nonce, text := sealed[:aes.BlockSize], sealed[aes.BlockSize:end]
	if !poly1305.Verify((*[poly1305.TagSize]byte)(sealed[end:]), text, k.macKey(nonce)) {
		return nil, ErrDecrypt
	}
	plain := make([]byte, len(text))
	cipher.NewCTR(newAES(k[:32]), nonce).XORKeyStream(plain, text)
	return plain, nil
}

// keyFile holds the master key, encrypted with a password.
type keyFile struct {
	Created  time.Time `json:"created"`
	Username string    `json:"username"`
	KDF      string    `json:"kdf"`
	N        int       `json:"N"`
	R        int       `json:"r"`
	P        int       `json:"p"`
	Salt     []byte    `json:"salt"`
	Data     []byte    `json:"data"`
}

type masterJSON struct {
	MAC struct {
		K []byte `json:"k"`
		R []byte `json:"r"`
	} `json:"mac"`
	Encrypt []byte `json:"encrypt"`
}

// The costs of scrypt, as the logarithm of N.
const (
	// CostPassphrase is for what a person has chosen. It takes 64 MiB, as for a cluster backup.
	CostPassphrase = 16
	// CostRandom is for random passwords, which need no stretching.
	CostRandom = 4
)

// stretching lets only one expensive derivation hold its memory at a time.
var stretching sync.Mutex

func (f *keyFile) derive(password string) (Key, error) {
	// The limits keep a forged file from taking more than 128 MiB, or minutes.
	if f.KDF != "scrypt" || f.N > 1<<17 || f.R < 1 || f.R > 8 || f.P < 1 || f.P > 64 {
		return Key{}, fmt.Errorf("%w: its key derivation is not supported", ErrDecrypt)
	}
	if f.N > 1<<CostRandom {
		stretching.Lock()
		defer stretching.Unlock()
	}
	derived, err := scrypt.Key([]byte(password), f.Salt, f.N, f.R, f.P, len(Key{}))
	if err != nil {
		return Key{}, fmt.Errorf("%w: %w", ErrDecrypt, err)
	}
	return Key(derived), nil
}

// File returns a key file that the password opens. With CostRandom, equal arguments give equal
// bytes, so all servers can offer the same file without storing it.
func (k Key) File(password string, cost int) ([]byte, error) {
	salt := sha512.Sum512(append(k[:], password...))
	if cost > CostRandom { // a holder of the master key must not be able to test guesses without scrypt
		salt = NewKey()
	}
	f := keyFile{Username: "shepherd", KDF: "scrypt", N: 1 << cost, R: 8, P: 1, Salt: salt[:]}
	user, err := f.derive(password)
	if err != nil {
		return nil, err
	}
	master := masterJSON{Encrypt: k[:32]}
	master.MAC.K, master.MAC.R = k[32:48], k[48:]
	plain, err := json.Marshal(master)
	if err != nil {
		return nil, err
	}
	f.Data = user.seal(salt[:aes.BlockSize], plain) // the salt makes this the only message of its key
	return json.Marshal(f)
}

// OpenKeyFile returns the master key in a key file.
func OpenKeyFile(file []byte, password string) (Key, error) {
	var f keyFile
	if err := json.Unmarshal(file, &f); err != nil {
		return Key{}, fmt.Errorf("%w: %w", ErrDecrypt, err)
	}
	user, err := f.derive(password)
	if err != nil {
		return Key{}, err
	}
	plain, err := user.Decrypt(f.Data)
	if err != nil {
		return Key{}, err
	}
	var m masterJSON
	if err := json.Unmarshal(plain, &m); err != nil || len(m.Encrypt) != 32 || len(m.MAC.K) != 16 || len(m.MAC.R) != 16 {
		return Key{}, fmt.Errorf("%w: it holds no master key", ErrDecrypt)
	}
	return Key(append(append(m.Encrypt, m.MAC.K...), m.MAC.R...)), nil
}
