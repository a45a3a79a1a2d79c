package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"shoal.dev/shoal/internal/lib/textfile"
)

// File returns the path of the configuration file.
func (c CommandLine) File() string { return c.file }

// LoadPlaces returns a configuration of which only the paths and Firewall count. Unlike [CommandLine.Load] it accepts a
// file that keeps the daemon from starting, unless that leaves in doubt where the data is.
func (c CommandLine) LoadPlaces() (Config, error) {
	data, err := os.ReadFile(c.file)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return Config{}, err
	}

	cfg := Default()
	data = textfile.ToUTF8(data)

	var settings map[string]json.RawMessage
	err = json.Unmarshal(data, &settings)
	mayNameRoot := bytes.Contains(data, []byte("-root")) || bytes.ContainsRune(data, 0) // UTF-16 hides the key
	if err != nil && mayNameRoot {
		return Config{}, fmt.Errorf("%s is invalid, so the location of the data is unknown: %w; correct the file",
			c.file, explainJSONError(data, err))
	}

	for key, value := range settings {
		one, _ := json.Marshal(map[string]json.RawMessage{key: value}) // it has just been parsed
		if err := json.Unmarshal(one, &cfg); err != nil && (key == "data-root" || key == "exec-root") {
			return Config{}, fmt.Errorf("%s is invalid: %w; correct the file", c.file, explainJSONError(one, err))
		}
	}

	if _, err := parseFlags(c.args, &cfg); err != nil {
		return Config{}, err
	}

	for _, root := range []*string{&cfg.DataRoot, &cfg.ExecRoot} {
		if *root == "" {
			return Config{}, fmt.Errorf("data-root and exec-root must not be empty: correct %s", c.file)
		}

		*root = filepath.Join("/", *root) // a service's working directory
	}

	return cfg, nil
}
