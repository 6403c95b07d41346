package seal

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
)

// VerifyEntry returns an error unless the entry is plain or opens with these keys.
func (r *Ring) VerifyEntry(entry []byte) error {
	_, err := new(Opener).Open(entry, r.Get)
	return err
}

// encodeFile is Encode with a CRC-32 of its result. Earlier builds ignore that, and write none.
func (k Keys) encodeFile() []byte {
	text := k.Encode()
	return fmt.Appendf(bytes.TrimSuffix(bytes.Clone(text), []byte("\n}\n")), ",\n  \"checksum\": %d\n}\n", crc32.ChecksumIEEE(text))
}

// decodeFile is the reverse of encodeFile.
func decodeFile(text []byte) (Keys, error) {
	keys, err := Decode(text)
	if err != nil {
		return Keys{}, err
	}
	var file struct{ Checksum uint32 }
	if err := json.Unmarshal(text, &file); err != nil {
		return Keys{}, fmt.Errorf("%w: %w", ErrKeys, err)
	}
	if file.Checksum != 0 && file.Checksum != crc32.ChecksumIEEE(keys.Encode()) {
		return Keys{}, fmt.Errorf("%w: checksum mismatch", ErrKeys)
	}
	return keys, nil
}

// IsIntactFile reports whether text is exactly what a Ring writes to its file, with the checksum.
func IsIntactFile(text []byte) bool {
	keys, err := Decode(text)
	return err == nil && bytes.Equal(text, keys.encodeFile())
}

// Scrub writes the file at path anew if it does not hold the ring's keys. damage is what was
// wrong with it; it is nil for a file that only lacked its checksum.
func (r *Ring) Scrub(path string) (damage, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	text, damage := os.ReadFile(path)
	if r.keys.Len() == 0 || bytes.Equal(text, r.keys.encodeFile()) {
		return nil, nil
	}
	if damage == nil && !bytes.Equal(text, r.keys.Encode()) {
		damage = errors.New("it does not hold the keys that are in use")
	}
	return damage, r.save(r.keys)
}
