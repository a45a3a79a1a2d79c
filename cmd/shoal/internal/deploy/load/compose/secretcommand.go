package compose

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/docker/cli/cli/compose/types"
	"github.com/mattn/go-shellwords"
)

// commandKey is the key of a secret whose content is the output of a command.
const commandKey = "x-command"

// SecretCommand is the `x-command` of a secret. This package never runs it.
type SecretCommand struct {
	Secret   string   // as in the file, without the stack's name
	Args     []string // with the values of its variables
	Dir      string   // the project folder of the file that has it
	Position Position
}

// takeSecretCommands adds the commands of a file's secrets to a.commands. Their file becomes [os.DevNull].
func (a *adapter) takeSecretCommands(f map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(mappingAt(f, "secrets"))) {
		secret := mappingAt(f, "secrets", name)
		if secret[commandKey] == nil {
			continue
		}

		isSource := func(key string) bool { return key != commandKey && secret[key] != nil && secret[key] != false }
		if i := slices.IndexFunc(contentKeys, isSource); i >= 0 {
			a.warnIgnored("the secret has `"+contentKeys[i]+"`", "secrets", name, commandKey)
			continue
		}

		args, err := a.splitCommand(secret[commandKey])
		if err != nil {
			text := fmt.Sprintf("secrets.%s.%s: %v", name, commandKey, err)
			a.record(finding{text: text, fatal: true}, a.sources, "secrets", name, commandKey)
		}

		at := a.positionOf("secrets", name, commandKey)
		a.commands = append(a.commands, SecretCommand{name, args, a.projectDirOf(at), at})
		secret["file"] = os.DevNull
	}
}

// splitCommand returns the words of a command, which is a text or a list.
func (a *adapter) splitCommand(command any) (args []string, err error) {
	errForm := errors.New("it must be a command, as a text or a list of words")
	switch command := command.(type) {
	case string:
		parser := shellwords.NewParser()
		args, err = parser.Parse(a.text(command))
		if err != nil || parser.Position >= 0 || strings.Contains(strings.TrimSpace(command), "\n") {
			return nil, errors.New(`it runs without a shell: close its quotes, and for a pipe or several commands ` +
				`write [sh, -c, "…"]`)
		}
	case []any:
		for _, word := range command {
			switch word.(type) {
			case nil, map[string]any, []any:
				return nil, errForm
			}
			args = append(args, a.text(word))
		}
	}

	if len(args) == 0 || args[0] == "" {
		return nil, errForm
	}
	return args, nil
}

func (a *adapter) hasCommand(secret string) bool {
	return slices.ContainsFunc(a.commands, func(c SecretCommand) bool { return c.Secret == secret })
}

// takeSecretContent is [adapter.takeContent] for a secret, which may have a command. Its output is yet unknown, so a
// placeholder lets the rest of the secret be checked.
func (a *adapter) takeSecretContent(name string, secret *types.SecretConfig) (data []byte, ok bool) {
	switch {
	case a.withholds(name):
		return nil, false
	case !a.hasCommand(name):
		return a.takeContent("secret", name, (*types.FileObjectConfig)(secret))
	case a.bundle != nil:
		text := fmt.Sprintf("%s is not run here, so secret %s must exist and keeps its content", commandKey, name)
		a.record(finding{text: text}, a.sources, "secrets", name, commandKey)
		return nil, false
	}

	return []byte("?"), true
}

// SecretCommands returns the commands that a deploy must run, and pass to [Stack.SetSecret]. A bundle has none.
func (s *Stack) SecretCommands() []SecretCommand {
	if s.adapter.bundle != nil {
		return nil
	}
	isWithheld := func(c SecretCommand) bool { return s.adapter.withholds(c.Secret) }
	return slices.DeleteFunc(slices.Clone(s.adapter.commands), isWithheld)
}

// SetSecret sets the content of a secret, named as in the file.
func (s *Stack) SetSecret(secret string, data []byte) {
	for i := range s.Secrets {
		if s.Secrets[i].Name == cmp.Or(s.config.Secrets[secret].Name, s.namespace.Scope(secret)) {
			s.Secrets[i].Data = data
		}
	}
}
