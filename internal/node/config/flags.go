package config

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
)

// defaultFile is the only configuration file that may be missing.
const defaultFile = "/etc/shoal/daemon.json"

// CommandLine holds shoald's arguments.
type CommandLine struct {
	ShowVersion  bool
	ValidateOnly bool

	file string
	args []string
}

// ParseCommandLine checks shoald's arguments without reading any file. For -help it prints the usage and returns
// [flag.ErrHelp].
func ParseCommandLine(args []string) (CommandLine, error) {
	defaults := Default()
	return parseFlags(args, &defaults)
}

// Load returns the validated configuration: the defaults, overridden by the file, overridden by the flags. Each call
// reads the file again.
func (c CommandLine) Load() (Config, error) {
	cfg := Default()
	if err := cfg.loadFile(c.file); err != nil && (c.file != defaultFile || !errors.Is(err, os.ErrNotExist)) {
		return Config{}, err
	}
	if _, err := parseFlags(c.args, &cfg); err != nil {
		return Config{}, err
	}
	if err := cfg.Validate(); err != nil {
		return Config{}, err
	}

	return cfg, nil
}

// parseFlags applies the settings in args to cfg and returns the remaining options.
func parseFlags(args []string, cfg *Config) (CommandLine, error) {
	cmd := CommandLine{args: args}

	fs := flag.NewFlagSet("shoald", flag.ContinueOnError)
	fs.StringVar(&cmd.file, "config-file", defaultFile, "daemon configuration `file`")
	fs.BoolVar(&cmd.ShowVersion, "version", false, "print the version and quit")
	fs.BoolVar(&cmd.ValidateOnly, "validate", false, "check the configuration and quit")
	cfg.addFlags(fs)

	if err := fs.Parse(args); err != nil {
		return CommandLine{}, err
	}
	if fs.NArg() > 0 {
		return CommandLine{}, fmt.Errorf("unknown argument %q; run 'shoald -help' for usage", fs.Arg(0))
	}

	return cmd, nil
}

// listFlag is a repeatable flag. Its first use discards the values from the file or the defaults.
type listFlag struct {
	values *[]string
	used   bool
}

func (l *listFlag) String() string {
	if l.values == nil {
		return ""
	}

	return strings.Join(*l.values, ",")
}

func (l *listFlag) Set(v string) error {
	if !l.used {
		*l.values = nil
		l.used = true
	}

	*l.values = append(*l.values, v)
	return nil
}

// setTLS parses -tls, for which false differs from unset.
func (c *Config) setTLS(v string) error {
	on, err := strconv.ParseBool(v)
	c.TLS = &on
	return err
}

// addLogOpt parses -log-opt, which adds to the file's options.
func (c *Config) addLogOpt(v string) error {
	key, value, ok := strings.Cut(v, "=")
	if !ok || key == "" {
		return fmt.Errorf("bad attribute format: %s: a log option is KEY=VALUE", v)
	}

	if c.LogOpts == nil {
		c.LogOpts = map[string]string{}
	}

	c.LogOpts[key] = value
	return nil
}
