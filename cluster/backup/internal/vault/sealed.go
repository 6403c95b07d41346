package vault

import "context"

// PutSealed stores an object beside the repository, encrypted with its key.
func (r *Repository) PutSealed(ctx context.Context, name string, content []byte) error {
	return put(ctx, r.Store, name, r.Key.Encrypt(content))
}

// GetSealed is the reverse of PutSealed.
func (r *Repository) GetSealed(ctx context.Context, name string, limit int64) ([]byte, error) {
	sealed, err := get(ctx, r.Store, name, limit)
	if err != nil {
		return nil, err
	}
	return r.Key.Decrypt(sealed)
}
