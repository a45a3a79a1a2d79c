package durable

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
)

// Format is the version of a JSON file's layout, stored in the key "Format" of its top-level object. A file without
// that key has format 1. Raise a format when older code would misread the file, and add a specimen to the tests.
type Format int

// Write replaces the file at path with v in this format; see [Write]. Only format 1 can hold other values than
// objects.
func (f Format) Write(path string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}

	switch fields, isObject := bytes.CutPrefix(data, []byte("{")); {
	case string(data) == "{}":
		data = fmt.Appendf(nil, `{"Format":%d}`, f)
	case isObject:
		data = fmt.Appendf(nil, `{"Format":%d,%s`, f, fields)
	case f != 1:
		return fmt.Errorf("write %s: format %d needs a JSON object, not %T", path, f, v)
	}

	return WriteFile(path, data)
}

// Read decodes the file at path into v, unless its format is newer than f. Errors name the file, and match
// [os.ErrNotExist] if there is none.
func (f Format) Read(path string, v any) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	var header struct{ Format Format }
	if json.Unmarshal(data, &header) == nil && header.Format > f {
		return fmt.Errorf("%s has format %d, and this version of Shoal reads up to %d: run a newer version",
			path, header.Format, f)
	}
	if err := json.Unmarshal(data, v); err != nil {
		return fmt.Errorf("%s is damaged: %w", path, err)
	}

	return nil
}

// Damage describes a stored record that the daemon started without.
type Damage struct {
	// Cause names the record and what is wrong with it.
	Cause error
	// Effect describes what the user has lost.
	Effect string
	// Remedy is a shell command that discards the record. It is empty if none is needed, or none is safe.
	Remedy string
}

// DamageFunc receives the damage that is found at startup.
type DamageFunc func(Damage)

// Report calls f unless it is nil.
func (f DamageFunc) Report(cause error, effect, remedy string) {
	if f != nil {
		f(Damage{Cause: cause, Effect: effect, Remedy: remedy})
	}
}
