package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/docker/cli/cli/compose/loader"
	"github.com/docker/cli/cli/compose/schema"
	"github.com/docker/cli/cli/compose/types"
)

// maxFileSize is the size limit of a Compose or environment file, in bytes.
const maxFileSize = 4 << 20

// Options selects Compose files and the context in which they are interpreted.
type Options struct {
	Files             []string // in merge order; "-" is Stdin
	Stdin             io.Reader
	Profiles          []string          // active profiles, in addition to COMPOSE_PROFILES
	Env               map[string]string // variables, which override those of the .env file
	SkipInterpolation bool
	// EdgeEnabled, if set, is called to decide whether labels that the edge does not support are errors.
	EdgeEnabled func() bool
	// IsDeployed, if set, is called for a service with settings that only an existing one may keep.
	IsDeployed func(service string) bool

	bundle *Bundle // if set, the only source of files
}

// Load reads Compose files as the named stack and writes warnings to w. The error lists every problem that can be
// found without a swarm.
func Load(name string, opts Options, w io.Writer) (*Stack, error) {
	stack, found, err := validate(name, opts)
	return stack, cmp.Or(err, report(found, w))
}

// validate reads Compose files as the named stack, which is usable only if no finding is fatal. It returns an error
// only if a file cannot be read.
func validate(name string, opts Options) (*Stack, []finding, error) {
	a, err := readFiles(opts)
	if err != nil {
		return nil, nil, err
	}

	var stack *Stack
	a.collectFailures(func(cfg *types.Config) *failure {
		stack = a.newStack(name, cfg)
		return stack.convertObjects()
	})
	return stack, a.sortedFindings(), nil
}

// readFiles parses the files and, if all are well-formed, adapts them.
func readFiles(opts Options) (*adapter, error) {
	if len(opts.Files) == 0 {
		return nil, errors.New("specify a Compose file (with --compose-file)")
	}

	dir, err := filepath.Abs(filepath.Dir(opts.Files[0]))
	if err != nil {
		return nil, err
	}

	if opts.bundle != nil {
		dir = "" // paths stay relative
	}

	a := newAdapter(opts, dir)
	for _, name := range opts.Files {
		text, err := a.readFile(name)
		if err != nil {
			return nil, err
		}

		s, malformed := parseFile(name, text)
		if malformed != nil {
			a.findings = append(a.findings, *malformed)
		}

		a.sources = append(a.sources, s)
	}

	if len(a.findings) == 0 {
		a.adapt()
	}

	return a, nil
}

// readFile reads a file of limited size; "-" is standard input.
func (a *adapter) readFile(name string) ([]byte, error) {
	if a.bundle != nil {
		return a.bundle.readFile(name)
	}

	r := a.Stdin
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer f.Close()

		r = f
	}

	text, err := io.ReadAll(io.LimitReader(r, maxFileSize+1))
	if err == nil && len(text) > maxFileSize {
		err = fmt.Errorf("%s has more than %d bytes", name, maxFileSize)
	}

	return text, err
}

// runLoader passes adapted files through docker/cli's loader.
func (a *adapter) runLoader(files ...map[string]any) (cfg *types.Config, err error) {
	defer func() {
		// The loader trusts its schema, which lets some malformed values through.
		if r := recover(); r != nil {
			err = fmt.Errorf("malformed value: %v", r)
		}
	}()

	// The loader fills even explicitly empty variables from Environment, so that must not include the .env file.
	details := types.ConfigDetails{Version: schema.Version(nil), WorkingDir: a.dir, Environment: a.Env}
	for _, f := range files {
		details.ConfigFiles = append(details.ConfigFiles, types.ConfigFile{Config: f})
	}

	return loader.Load(details, func(o *loader.Options) {
		o.SkipInterpolation = a.SkipInterpolation
		o.Interpolate.LookupValue = a.lookup
	})
}

// loadConfig loads and merges the adapted files. The services are sorted by name.
func (a *adapter) loadConfig() (*types.Config, error) {
	cfg, err := a.runLoader(a.files...)
	if err != nil {
		return nil, err
	}

	slices.SortFunc(cfg.Services, func(a, b types.ServiceConfig) int { return cmp.Compare(a.Name, b.Name) })
	for _, s := range cfg.Services {
		for name := range s.Environment {
			if value, ok := a.dotEnv[name]; ok && s.Environment[name] == nil {
				s.Environment[name] = &value
			}
		}
	}

	if len(a.files) == 1 {
		return cfg, nil
	}

	return cfg, a.mergeLists(cfg)
}

// mergeLists redoes the merge of ports, secrets and configs. The loader keeps one entry per published port
// number and per source, and so loses a second protocol, ports without a number and a secret's second target.
func (a *adapter) mergeLists(cfg *types.Config) error {
	merged := map[string]types.ServiceConfig{}
	for _, f := range a.files {
		one, err := a.runLoader(f)
		if err != nil {
			return err
		}

		for _, s := range one.Services {
			base := merged[s.Name]
			s.Ports = override(base.Ports, s.Ports, portKeyOf)
			s.Secrets = override(base.Secrets, s.Secrets, func(r types.ServiceSecretConfig) string { return r.Source })
			s.Configs = override(base.Configs, s.Configs, func(r types.ServiceConfigObjConfig) string {
				return r.Source
			})
			merged[s.Name] = s
		}
	}

	for i := range cfg.Services {
		s := &cfg.Services[i]
		s.Ports, s.Secrets, s.Configs = merged[s.Name].Ports, merged[s.Name].Secrets, merged[s.Name].Configs
	}

	return nil
}

// override returns the entries of base whose key does not occur in later, followed by later.
func override[T any, K comparable](base, later []T, key func(T) K) []T {
	replaced := map[K]bool{}
	for _, e := range later {
		replaced[key(e)] = true
	}
	return append(slices.DeleteFunc(base, func(e T) bool { return replaced[key(e)] }), later...)
}
