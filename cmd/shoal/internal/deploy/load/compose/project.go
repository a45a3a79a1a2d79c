package compose

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

const (
	envProjectName   = "COMPOSE_PROJECT_NAME"
	envFile          = "COMPOSE_FILE"
	envPathSeparator = "COMPOSE_PATH_SEPARATOR"
	// maxStackName leaves room for "_" and one letter in a service's name, which is a DNS label.
	maxStackName = 61
)

// The files that Docker Compose looks for, each list in its order of preference.
var (
	defaultFiles  = []string{"compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"}
	overrideFiles = []string{
		"compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml",
	}
)

var (
	stackName      = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_-]*$`)
	notInStackName = regexp.MustCompile(`^[^a-z0-9]+|[^a-z0-9_-]`)
)

// ErrNoProject means that [FindProject] has found no Compose file.
var ErrNoProject = errors.New("there is no compose.yaml in this folder or above it: change the folder, or use -f FILE")

// FindProject completes opts with the Compose files and the environment files that Docker Compose would take, and
// returns the stack's name. name is the one that the user has given, or "". The swarm may know other files for that
// stack; see [Options.UseStoredFiles].
func FindProject(opts *Options, name string) (string, error) {
	if opts.EnvFiles == nil {
		disabled, _ := strconv.ParseBool(opts.Env["COMPOSE_DISABLE_ENV_FILE"])
		if list := opts.Env["COMPOSE_ENV_FILES"]; list != "" || disabled {
			isComma := func(r rune) bool { return r == ',' }
			opts.EnvFiles = slices.AppendSeq([]string{}, strings.FieldsFuncSeq(list, isComma))
		}
	}

	name = cmp.Or(name, opts.Env[envProjectName])
	if len(opts.Files) == 0 {
		if err := opts.findFiles(name != ""); err != nil {
			return "", err
		}
	}

	dir, err := filepath.Abs(filepath.Dir(opts.Files[0]))
	if err != nil {
		return "", err
	}

	a := newAdapter(*opts, dir)
	a.readDotEnv() // Load reports an error in it that does not concern the name
	name = cmp.Or(name, a.dotEnv[envProjectName])
	if name != "" {
		return name, checkStackName(name, name)
	}

	a.invalidEnv.noteLookup(envProjectName)
	written, err := a.readProjectName(opts)
	if err := cmp.Or(a.invalidEnv.checkStackChoice(), err); err != nil {
		return "", err
	}

	opts.IsNamedAfterFolder = written == ""
	written = cmp.Or(written, filepath.Base(dir))
	name = notInStackName.ReplaceAllString(strings.ToLower(written), "")
	return name, checkStackName(name, written)
}

// findFiles sets the files from COMPOSE_FILE, or else from the nearest folder that has one of the default names.
// hasName means that the files do not choose the stack.
func (o *Options) findFiles(hasName bool) error {
	here := newAdapter(*o, ".")
	here.readDotEnv()
	list, source := here.findVariable(envFile)
	if err := here.invalidEnv.checkStackChoice(); err != nil && !hasName {
		return err
	}

	isGiven := list != "" && (source == cluster.InputFromShell || o.EnvFiles != nil)
	if !isGiven {
		o.search = &fileSearch{dir: ".", envFiles: o.EnvFiles, isNamedByDotEnv: list != ""}
	}

	if list != "" {
		separator, _ := here.lookup(envPathSeparator)
		o.Files = strings.Split(list, cmp.Or(separator, string(os.PathListSeparator)))
		if !isGiven {
			o.keepDotEnv()
		}
		return nil
	}

	absolute, err := os.Getwd()
	if err != nil {
		return err
	}

	for dir := "."; ; dir = filepath.Join(dir, "..") {
		if found := o.findExisting(dir, defaultFiles); found != nil {
			o.Files = append(found, o.findExisting(dir, overrideFiles)...)
			o.search.dir = dir
			return nil
		}
		if absolute == filepath.Dir(absolute) {
			return ErrNoProject
		}

		absolute = filepath.Dir(absolute)
	}
}

// keepDotEnv lets the .env that names the files go on counting. It wins over the .env beside them.
func (o *Options) keepDotEnv() {
	if dir := filepath.Dir(o.Files[0]); dir != "." {
		o.EnvFiles = append(o.findExisting(dir, []string{".env"}), ".env")
	}
}

// findExisting returns a list with the path of the first of these files that dir has, or nil.
func (o *Options) findExisting(dir string, names []string) []string {
	for _, name := range names {
		path := filepath.Join(dir, name)
		o.noteRead(path)
		if info, err := os.Stat(path); err == nil && !info.IsDir() {
			return []string{path}
		}
	}
	return nil
}

func (o *Options) noteRead(path string) {
	if o.OnRead != nil && o.bundle == nil && path != "-" {
		o.OnRead(path)
	}
}

// readProjectName returns the last top-level `name` of the files, or "". It gives opts what it has read from stdin.
func (a *adapter) readProjectName(opts *Options) (name string, err error) {
	for _, path := range a.Files {
		text, err := a.readFile(path)
		if err != nil {
			return "", err
		}
		if path == "-" {
			opts.Stdin = bytes.NewReader(text)
		}

		// A file that cannot be read may name another stack than its folder does.
		written, err := parseName(text)
		if err != nil {
			if _, malformed := parseFile(path, text); malformed != nil {
				return "", errors.New(malformed.String())
			}
			return "", fmt.Errorf("%s: %w", path, err)
		}
		if written == nil {
			continue
		}

		var found []finding
		name, found = a.substitute(fmt.Sprint(written))
		if i := slices.IndexFunc(found, func(f finding) bool { return f.fatal }); i >= 0 {
			return "", fmt.Errorf("%s: name: %s", path, found[i].text)
		}
	}

	return name, nil
}

// checkStackName returns an error if services cannot have name, which was made from written, in front of their own.
func checkStackName(name, written string) error {
	if stackName.MatchString(name) && len(name) <= maxStackName {
		return nil
	}

	return fmt.Errorf("%q cannot name a stack: give a name with -p, or with `name` in the file.\n"+
		"It starts with a letter or digit, and has up to %d of a-z, 0-9, _ and -", written, maxStackName)
}

// SetProjectName makes the stack's name the value of ${COMPOSE_PROJECT_NAME}, as Docker Compose does.
func (o *Options) SetProjectName(name string) {
	env := map[string]string{}
	maps.Copy(env, o.Env)
	env[envProjectName] = name
	o.Env = env
}
