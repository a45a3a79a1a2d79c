package stack

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/pflag"
	"golang.org/x/crypto/bcrypt"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/textfile"
	"shoal.dev/shoal/internal/lib/timespec"
)

const (
	// clearValue is the value with which a flag of `stack previews` empties its setting.
	clearValue = "none"
	// maxRulesFile limits a scrub script or a file of logins, as the swarm limits all rules together.
	maxRulesFile = 64 << 10
)

// previewSettings lists the flags of `stack previews` that change the rules, in the order in which they apply.
var previewSettings = strings.Fields(`domain max ttl sleep-after secret share login sign-in public egress
	data-egress scrub copy empty`)

// passwordHash matches the start of the hashes that htpasswd writes.
var passwordHash = regexp.MustCompile(`^(\$(apr1|[156]|2[abxy])\$|\{SHA\})`)

func setPreviewRules(ctx context.Context, dockerCLI command.Cli, flags *pflag.FlagSet, parent string) error {
	spec, err := fetchPreviewRules(ctx, dockerCLI, parent)
	if err != nil && !errdefs.IsNotFound(err) {
		return err
	}

	for _, name := range previewSettings {
		if !flags.Changed(name) {
			continue
		}
		if err := readPreviewSetting(flags, name, parent, &spec); err != nil {
			return fmt.Errorf("invalid --%s: %w", name, err)
		}
	}

	return daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathPreviewRules.For(parent), spec, nil)
}

func readPreviewSetting(flags *pflag.FlagSet, name, parent string, spec *cluster.PreviewSpec) (err error) {
	value := flags.Lookup(name).Value.String()
	if value == "" || value == "[]" { // an unset variable in a script must not lift a login
		return errors.New("it has no value")
	}

	given, _ := flags.GetStringSlice(name)
	list, clears := given, len(given) > 0 && given[0] == clearValue
	if clears {
		list = given[1:]
	}

	switch name {
	case "domain":
		spec.Domain = value
	case "max":
		spec.Max, err = flags.GetInt(name)
	case "ttl":
		spec.TTL, err = timespec.Duration(value)
	case "sleep-after":
		spec.SleepAfter, err = timespec.Duration(value)
	case "egress":
		spec.Egress = strings.Join(given, ",")
	case "data-egress":
		spec.DataEgress = strings.Join(given, ",")
	case "share":
		spec.Shared = list
	case "public":
		spec.Public = list
	case "copy":
		spec.Copy = addVolumes(parent, spec.Copy, list, clears)
		spec.Empty = removeVolumes(parent, spec.Empty, list)
	case "empty":
		spec.Empty = addVolumes(parent, spec.Empty, list, clears)
		spec.Copy = removeVolumes(parent, spec.Copy, list)
	case "login":
		spec.Logins, err = readLogins(value)
		if len(spec.Logins) > 0 {
			spec.SignIn = new(false)
		}
	case "sign-in":
		spec.SignIn = new(isSet(flags, name))
		if spec.RequiresSignIn() && !flags.Changed("login") { // the swarm refuses both at once
			spec.Logins = nil
		}
	case "secret":
		spec.Secrets, err = readPairs(list, "NAME=SECRET", func(secret string) (string, error) { return secret, nil })
	case "scrub":
		if clears || spec.Scrub == nil {
			spec.Scrub = map[string]string{}
		}

		var scripts map[string]string
		scripts, err = readPairs(list, "SERVICE=FILE", readPlainText)
		maps.Copy(spec.Scrub, scripts)
	}
	return err
}

// addVolumes returns a list of volumes with the added ones, or only those if clears is set.
func addVolumes(parent string, list, added []string, clears bool) []string {
	if clears {
		return added
	}
	return append(removeVolumes(parent, list, added), added...)
}

// removeVolumes returns a list of volumes without the removed ones. Both may have short or full names.
func removeVolumes(parent string, list, removed []string) []string {
	for _, name := range removed {
		list = slices.DeleteFunc(list, func(listed string) bool {
			return preview.ShortVolumeName(parent, listed) == preview.ShortVolumeName(parent, name)
		})
	}
	return list
}

func readPairs(list []string, form string, read func(string) (string, error)) (pairs map[string]string, err error) {
	pairs = map[string]string{}
	for _, pair := range list {
		key, value, _ := strings.Cut(pair, "=")
		if _, isRepeated := pairs[key]; key == "" || value == "" || isRepeated {
			return nil, fmt.Errorf("write %q as %s, with each name once", pair, form)
		}

		pairs[key], err = read(value)
		if err != nil {
			return nil, err
		}
	}
	return pairs, nil
}

func readPlainText(path string) (string, error) { return textfile.Read(path, maxRulesFile) }

// readLogins returns the lines USER:PASSWORD of a file, with hashes for the passwords. It skips comments and blank
// lines.
func readLogins(path string) (logins []string, _ error) {
	if path == clearValue {
		return nil, nil
	}

	lines, err := readPlainText(path)
	if err != nil {
		return nil, err
	}

	for i, line := range strings.Split(lines, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}

		login, err := hashLogin(line)
		if err != nil {
			return nil, fmt.Errorf("line %d of %s %w", i+1, path, err)
		}
		logins = append(logins, login)
	}

	if len(logins) == 0 { // that would lift the login
		return nil, fmt.Errorf("%s has no line USER:PASSWORD", path)
	}
	return logins, nil
}

// hashLogin turns USER:PASSWORD into a line of an htpasswd file, unless it is one.
func hashLogin(line string) (string, error) {
	user, password, _ := strings.Cut(line, ":")
	if hash := strings.ReplaceAll(password, "$$", "$"); passwordHash.MatchString(hash) { // Compose files double each $
		if _, err := bcrypt.Cost([]byte(hash)); err != nil {
			return "", errors.New("has a hash that is not bcrypt: write the password, or use 'htpasswd -B'")
		}
		return user + ":" + hash, nil
	}

	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.DefaultCost)
	if user == "" || password == "" || err != nil {
		return "", errors.New("is not USER:PASSWORD, with a password of up to 72 bytes")
	}
	return user + ":" + string(hash), nil
}
