package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"github.com/docker/cli/cli/compose/loader"
	"github.com/docker/cli/cli/compose/schema"
	"github.com/docker/cli/cli/compose/types"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/textfile"
)

// maxFileSize is the size limit of a Compose or environment file, in bytes.
const maxFileSize = 4 << 20

// Options selects Compose files and the context in which they are interpreted.
type Options struct {
	Files             []string // in merge order; "-" is Stdin
	Stdin             io.Reader
	Profiles          []string          // active profiles, in addition to COMPOSE_PROFILES
	Named             []string          // services whose profiles are active too
	Env               map[string]string // variables, which override those of the .env file
	SkipInterpolation bool
	Build             bool // also build the services that name an image
	// IsComposeMode reads the keys as Compose does, and not as `docker stack deploy` does.
	IsComposeMode bool
	// DefersUnnamed holds back the findings about what Named does not use. The caller must then pass the services that
	// it deploys to [Stack.CheckServices].
	DefersUnnamed bool
	// MeansProjectPath, if set, reports whether a source that starts with ${PWD} is to be read as a relative one.
	MeansProjectPath func(Bind) (bool, error)
	// IsNamedAfterFolder is set by [FindProject] if nothing else names the stack.
	IsNamedAfterFolder bool
	// BindsOn, if set, is the ID of the node on which relative binds are host folders, as seen from BindsDir.
	BindsOn, BindsDir string
	// Edge, if set, returns the settings by which the edge reads labels, or nil while it is disabled.
	Edge func() *cluster.EdgeSpec
	// IsDeployed, if set, is called for a service with settings that only an existing one may keep.
	IsDeployed func(service string) bool
	// DeployedMounts, if set, returns the mounts that a service has now, by its full name.
	DeployedMounts func(service string) []mount.Mount
	// AllowsIdleRestrictions only warns of a restriction without effect, for files that are not deployed anew.
	AllowsIdleRestrictions bool
	// EnvFiles, if not nil, replaces the .env file. Later files override earlier ones.
	EnvFiles []string
	// Context, if set, stops the loading of the files when it is canceled.
	Context context.Context
	// OnRead, if set, is told each path of this host that the result depends on, whether or not it exists.
	OnRead func(path string)
	// FindCommit, if set, returns the ID of the commit that a folder is a checkout of, or "".
	FindCommit func(dir string) string

	// Stored holds the swarm's variables for the stack, and DeployedSecrets the full names of its services' secrets.
	Stored          shoalapi.Variables
	DeployedSecrets []string
	// HasKeptSecret, if set, reports whether the stack has a secret that no service uses, as after its removal.
	HasKeptSecret func(fullName string) bool
	// OnMissingVariables, if set, is told the variables that have neither a value nor a default.
	OnMissingVariables func(names []string)

	// Preview is set if the stack is one. Then no secret is read, and other environment files; see [Stack.FitPreview].
	Preview *shoalapi.Preview

	search        *fileSearch          // set if a stored COMPOSE_FILE may replace Files
	onlyValidates bool                 // no manager will see the stack
	bundle        *Bundle              // if set, the only source of files
	rereads       *cluster.VariableUse // set if the bundle holds a revision's files; see [Reread]
}

// Load reads Compose files as the named stack and writes warnings to w. The error lists every problem that can be
// found without a swarm.
func Load(name string, opts Options, w io.Writer) (*Stack, error) {
	stack, found, err := validate(name, opts)
	if opts.IsComposeMode {
		found = groupWarnings(found)
	}
	return stack, cmp.Or(err, report(found, w))
}

// validate reads Compose files as the named stack, which is usable only if no finding is fatal. It returns an error
// only if a file cannot be read.
func validate(name string, opts Options) (*Stack, []finding, error) {
	var stack *Stack
	a, err := readAndLoad(opts, func(a *adapter) { stack = a.buildStack(name) })
	if err != nil {
		return nil, nil, err
	}

	if stack != nil {
		a.deferFindings()
	}
	if opts.OnMissingVariables != nil {
		opts.OnMissingVariables(a.listMissingVariables())
	}
	return stack, a.sortedFindings(), nil
}

// readAndLoad reads the files and calls load. The parsers take no context, so when [Options.Context] ends, it returns
// at once and leaves them to end with the process.
func readAndLoad(opts Options, load func(*adapter)) (*adapter, error) {
	var a *adapter
	done := make(chan error, 1)
	go func() {
		var err error
		a, err = readFiles(opts)
		if err == nil {
			load(a)
			a.checkDotEnv()
			a.warnOfUnusedLocalValues()
		}
		done <- err
	}()

	ctx := cmp.Or(opts.Context, context.Background())
	select {
	case err := <-done:
		return a, err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// buildStack converts the adapted files, less what it records as errors. It returns nil if they cannot be loaded.
func (a *adapter) buildStack(name string) (stack *Stack) {
	a.collectFailures(func(cfg *types.Config) *failure {
		stack = a.newStack(name, cfg)
		return stack.convertObjects()
	})
	return stack
}

// readFiles parses the files and, if all are well-formed, resolves and adapts them.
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

		a.given = append(a.given, s)
	}

	// An override may have nothing but comments.
	if !slices.ContainsFunc(a.given, func(s sourceFile) bool { return !s.isEmpty }) {
		f := finding{text: "the file is empty: a Compose file needs a `services` section", fatal: true}
		f.file, f.line = opts.Files[0], 1
		a.findings = append(a.findings, f)
	}
	if len(a.findings) > 0 {
		return a, nil
	}

	for _, s := range a.given {
		a.warnRespelled(s)
	}

	a.readDotEnv()
	if !a.hasGivenEnvFiles() {
		a.warnOfOverrides(cluster.DotEnv, a.dotEnv)
	}

	a.resolve()
	a.unresolved = a.refuseUnacceptedAccess() || a.unresolved // so no such file is read
	a.adapt()
	return a, nil
}

// readFile reads a file of limited size; "-" is standard input.
func (a *adapter) readFile(name string) ([]byte, error) {
	if a.bundle != nil {
		return a.bundle.readFile(name)
	}

	a.noteRead(name)
	if name == "-" {
		return textfile.ReadAll(a.Stdin, name, maxFileSize)
	}
	return textfile.ReadBytes(name, maxFileSize)
}

// runLoader passes adapted files through docker/cli's loader.
func (a *adapter) runLoader(files ...map[string]any) (cfg *types.Config, err error) {
	defer func() {
		// The loader trusts its schema, which lets some malformed values through.
		if r := recover(); r != nil {
			err = fmt.Errorf("malformed value: %v", r)
		}
	}()

	// The loader fills even explicitly empty variables from Environment, so it gets only what it needs for a ~.
	details := types.ConfigDetails{Version: schema.Version(nil), WorkingDir: a.dir}
	if home, ok := a.Env["HOME"]; ok {
		details.Environment = map[string]string{"HOME": home}
	}
	if a.readsAsDocker {
		details.Environment = a.Env
	}

	for _, f := range files {
		details.ConfigFiles = append(details.ConfigFiles, types.ConfigFile{Config: f})
	}

	return loader.Load(details, func(o *loader.Options) { o.SkipInterpolation = true })
}

// loadConfig loads the adapted files. The services are sorted by name.
func (a *adapter) loadConfig() (*types.Config, error) {
	cfg, err := a.runLoader(a.files...)
	if err != nil {
		return nil, err
	}

	slices.SortFunc(cfg.Services, func(a, b types.ServiceConfig) int { return cmp.Compare(a.Name, b.Name) })
	for i := range cfg.Services {
		s := &cfg.Services[i]
		a.extrasOf(s.Name).applyAliases(s)
		a.order[s.Name].sortMounts(s.Volumes)
		for name := range s.Environment {
			if s.Environment[name] != nil {
				continue
			}
			if value, ok := a.lookupFor("services", s.Name, name); ok {
				s.Environment[name] = &value
			}
		}
	}

	if len(a.files) == 1 {
		return cfg, nil
	}

	return cfg, a.mergeListsAsDocker(cfg)
}
