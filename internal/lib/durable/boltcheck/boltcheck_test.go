package boltcheck

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"
)

// churn adds and deletes nested buckets and values of all sizes.
func churn(tx *bbolt.Tx, rng *rand.Rand) error {
	for range 50 {
		outer, err := tx.CreateBucketIfNotExists(fmt.Append(nil, rng.IntN(3)))
		if err != nil {
			return err
		}

		name := fmt.Append(nil, rng.IntN(100))
		inner, err := outer.CreateBucketIfNotExists(name)
		if err != nil {
			return err
		}

		if rng.IntN(3) == 0 {
			err = outer.DeleteBucket(name)
		} else {
			err = inner.Put(fmt.Append(nil, rng.Int()), make([]byte, rng.IntN(1<<rng.IntN(14))))
		}
		if err != nil {
			return err
		}
	}

	return nil
}

// A false alarm would cost a host its containers, so every state that bbolt writes must pass.
func TestVerify(t *testing.T) {
	for _, noFreeList := range []bool{false, true} {
		path := filepath.Join(t.TempDir(), "db")
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{
			NoSync:         true,
			NoGrowSync:     true,
			NoFreelistSync: noFreeList,
			PageSize:       4096,
		})
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()

		rng := rand.New(rand.NewPCG(1, 2))
		var data []byte
		for i := range 40 {
			data, err = os.ReadFile(path)
			err = errors.Join(err, Verify(bytes.NewReader(data)),
				db.Update(func(tx *bbolt.Tx) error { return churn(tx, rng) }))
			if err != nil {
				t.Fatalf("transaction %d: %v", i, err)
			}
		}

		zeroed := bytes.Clone(data)
		clear(zeroed[40<<10 : 200<<10])
		for name, bad := range map[string][]byte{"empty": nil, "truncated": data[:len(data)/4], "zeroed": zeroed} {
			if Verify(bytes.NewReader(bad)) == nil {
				t.Errorf("the %s file passed", name)
			}
		}
	}
}
