package logs

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/logship"
)

// Log drivers that need no server. "local" differs from "json-file" in its defaults: as in Docker, it keeps five
// files of 20 MB and compresses all but the newest.
const (
	driverJSON  = "json-file"
	driverLocal = "local"
	driverNone  = "none"
)

// defaultBufferSize is Docker's default max-buffer-size for mode=non-blocking, in bytes.
const defaultBufferSize = 1 << 20

// WithDefaults returns c with the daemon's defaults filled in. The default options apply only to the default driver,
// except that cache options apply to every log server.
func WithDefaults(c, defaults container.LogConfig) container.LogConfig {
	def := cmp.Or(defaults.Type, driverJSON)
	if c.Type == "" {
		c.Type = def
	}

	merged := map[string]string{}
	for k, v := range defaults.Config {
		if c.Type == def || logship.IsDriver(c.Type) && strings.HasPrefix(k, "cache-") {
			merged[k] = v
		}
	}

	maps.Copy(merged, c.Config)
	c.Config = merged
	return c
}

// HasNoLimit reports whether a log with this configuration has no max-size, neither its own nor its driver's.
func HasNoLimit(cfg container.LogConfig) bool {
	return cfg.Type == driverJSON && cfg.Config["max-size"] == ""
}

// Options is a container's parsed log configuration.
type Options struct {
	target   shimdata.Target   // without paths and attributes
	remote   bool              // the lines also go to a log server
	attrOpts map[string]string // log options that select each line's attributes
}

// ParseOptions parses a log configuration and rejects what Docker rejects.
func ParseOptions(cfg container.LogConfig) (Options, error) {
	if cfg.Type == driverNone {
		return Options{target: shimdata.Target{MaxFile: 1}}, nil
	}

	// Tags and attributes depend on the container, which may not exist yet. Try them on an empty one.
	empty := &ledger.Container{Config: &container.Config{}, HostConfig: &container.HostConfig{LogConfig: cfg}}

	driver, opts := cfg.Type, cfg.Config
	remote := logship.IsDriver(driver)
	if remote {
		if err := checkSender(empty); err != nil {
			return Options{}, err
		}

		driver, opts = driverLocal, cacheOptions(opts)
	}

	target, err := parseFileOptions(driver, opts)
	if err != nil {
		return Options{}, err
	}
	if _, err := encodeAttrs(empty, opts); err != nil {
		return Options{}, err
	}

	return Options{target: target, remote: remote, attrOpts: opts}, nil
}

// CheckForAnyHost rejects a configuration that no host accepts, whatever its defaults and files are.
func CheckForAnyHost(cfg container.LogConfig) error {
	switch {
	case cfg.Type == "": // the host's default driver
		return checkRotation(cfg.Config)
	case logship.IsDriver(cfg.Type):
		return logship.CheckOptionNames(cfg.Type, cfg.Config)
	}

	// These are the options that others depend on.
	defaults := map[string]string{"max-size": "1m", "max-file": "2", "mode": string(container.LogModeNonBlock)}
	_, err := ParseOptions(WithDefaults(cfg, container.LogConfig{Type: cfg.Type, Config: defaults}))
	return err
}

// checkRotation rejects the limits for log files that no driver takes.
func checkRotation(opts map[string]string) error {
	limits := maps.Clone(opts)
	maps.DeleteFunc(limits, func(name, _ string) bool { return name != "max-size" && name != "max-file" })
	return CheckForAnyHost(container.LogConfig{Type: driverJSON, Config: limits})
}

// Target returns the shim's log settings for the next run of c. The caller fills in the paths. Attributes are rendered
// for each run, because c may have been renamed.
func (o Options) Target(c *ledger.Container) (shimdata.Target, error) {
	if o.remote {
		if err := checkSender(c); err != nil {
			return shimdata.Target{}, err
		}
	}

	attrs, err := encodeAttrs(c, o.attrOpts)
	if err != nil {
		return shimdata.Target{}, err
	}

	target := o.target
	target.Attrs = attrs
	return target, nil
}

// parseFileOptions parses the buffering and rotation options of the json-file and local drivers.
func parseFileOptions(driver string, opts map[string]string) (t shimdata.Target, err error) {
	invalid := func(format string, args ...any) (shimdata.Target, error) {
		return shimdata.Target{}, ledger.Errorf(errdefs.ErrInvalidArgument, format, args...)
	}

	t.MaxFile = 1
	mode := container.LogMode(opts["mode"])
	switch mode {
	case container.LogModeUnset, container.LogModeBlocking, container.LogModeNonBlock:
	default:
		return invalid("logger: logging mode not supported: %s", mode)
	}

	if mode == container.LogModeNonBlock {
		t.Buffer = defaultBufferSize
	}

	if s, ok := opts["max-buffer-size"]; ok {
		if mode != container.LogModeNonBlock {
			return invalid("logger: max-buffer-size option is only supported with 'mode=%s'", container.LogModeNonBlock)
		}

		t.Buffer, err = units.RAMInBytes(s)
		if err != nil || t.Buffer <= 0 {
			return invalid("error parsing option max-buffer-size: invalid size: '%s'", s)
		}
	}

	unknownOpt := "unknown log opt '%s' for json-file log driver"
	switch driver {
	case "", driverJSON:
	case driverLocal:
		unknownOpt = "unknown log opt '%s' for log driver local"
		t.MaxSize = 20 << 20
		t.MaxFile = 5
		t.Compress = true
		t.Extended = true
	default:
		return invalid("logger: no log driver named '%s' is registered", driver)
	}

	for _, k := range slices.Sorted(maps.Keys(opts)) {
		v := opts[k]
		switch k {
		case "max-size":
			t.MaxSize, err = units.FromHumanSize(v)
			if err != nil {
				return invalid("invalid value for max-size: %s: %s", v, err)
			}
			if t.MaxSize <= 0 {
				return invalid("max-size must be a positive number")
			}
		case "max-file":
			t.MaxFile, err = strconv.Atoi(v)
			if err != nil {
				return invalid("invalid value for max-file: %s: %s", v, err)
			}
			if t.MaxFile < 1 || t.MaxFile > maxLogFiles {
				return invalid("max-file cannot be less than 1 or more than %d", maxLogFiles)
			}
		case "compress":
			t.Compress, err = strconv.ParseBool(v)
			if err != nil {
				return invalid("invalid boolean value for compress: %s", err)
			}
		case "cache-disabled":
			if _, err := strconv.ParseBool(v); err != nil && v != "" {
				return invalid("invalid value for option cache-disabled: %s", v)
			}
		case "cache-max-size", "cache-max-file", "cache-compress": // only log servers have a cache
		case "labels", "labels-regex", "env", "env-regex", "tag", "mode", "max-buffer-size":
		default:
			return invalid(unknownOpt, k)
		}
	}

	switch {
	case t.MaxSize == 0 && t.MaxFile > 1:
		return invalid("max-file cannot be set without max-size")
	case t.Compress && driver == driverLocal && t.MaxFile == 1:
		return invalid("compression cannot be enabled when max file count is 1")
	case t.Compress && (t.MaxFile == 1 || t.MaxSize == 0):
		return invalid("compress cannot be true when max-file is less than 2 or max-size is not set")
	}

	return t, nil
}

// encodeAttrs returns the attributes of c's log lines as a JSON object, or nil if there are none.
func encodeAttrs(c *ledger.Container, opts map[string]string) (json.RawMessage, error) {
	attrs, err := lineAttrs(c, opts)
	if err != nil {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "%s", err)
	}
	if len(attrs) == 0 {
		return nil, nil
	}

	return json.Marshal(attrs)
}

// maxLogFiles limits max-file, because a rotation renames every file.
const maxLogFiles = 1000
