package compose

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"

	"github.com/docker/cli/cli/compose/types"
	"go.yaml.in/yaml/v3"
)

// loadForPrinting reads and checks Compose files. They need not be a complete stack.
func loadForPrinting(opts Options, warnings io.Writer) (*adapter, *types.Config, error) {
	var cfg *types.Config
	a, err := readAndLoad(opts, func(a *adapter) {
		a.collectFailures(func(loaded *types.Config) *failure {
			cfg = loaded
			return nil
		})
	})
	if err != nil {
		return nil, nil, err
	}
	return a, cfg, report(a.sortedFindings(), warnings)
}

// PrintConfig writes the merged files in the form of `docker stack config`, with Shoal's labels in place of the keys
// that Docker's client lacks.
func PrintConfig(opts Options, out, warnings io.Writer) error {
	a, cfg, err := loadForPrinting(opts, warnings)
	if err != nil {
		return err
	}

	a.restoreExtras(cfg)
	doc, err := a.withBuilds(cfg)
	if err == nil {
		doc, err = a.withPools(doc)
	}
	if err != nil {
		return err
	}
	return writeYAML(out, doc)
}

func writeYAML(out io.Writer, doc any) error {
	var buf bytes.Buffer
	enc := yaml.NewEncoder(&buf)
	enc.SetIndent(2)
	if err := cmp.Or(enc.Encode(doc), enc.Close()); err != nil {
		return err
	}

	text := buf.Bytes()
	if yaml.Unmarshal(text, &yaml.Node{}) != nil {
		text = tabBlock.ReplaceAll(text, []byte("${1}2${2}"))
	}

	_, err := out.Write(text)
	return err
}

// tabBlock matches a block scalar that starts with a tab. The encoder omits the indentation indicator it needs.
var tabBlock = regexp.MustCompile(`([-:] \|)([-+]?\n +\t)`)

// restoreExtras puts the settings that bypass the loader back into cfg, so that its text deploys the same stack.
func (a *adapter) restoreExtras(cfg *types.Config) {
	if len(a.permissions) > 0 {
		delete(cfg.Extras, PermissionsKey) // that of the last file
		cfg.Extras = withEntry(cfg.Extras, PermissionsKey, a.formatPermissions())
	}

	for i := range cfg.Services {
		s := &cfg.Services[i]
		extra := a.extrasOf(s.Name)
		if len(extra.groups) > 0 {
			s.Extras = withEntry(s.Extras, "group_add", extra.groups)
		}
		if len(extra.dnsOptions) > 0 {
			s.Extras = withEntry(s.Extras, "dns_opt", extra.dnsOptions)
		}
		if extra.swap != nil {
			s.Extras = withEntry(s.Extras, "memswap_limit", extra.memswapLimit)
		}
		if extra.swappiness != nil {
			s.Extras = withEntry(s.Extras, "mem_swappiness", *extra.swappiness)
		}
		if p := extra.platform; p != nil {
			s.Extras = withEntry(s.Extras, "platform", path.Join(p.OS, p.Architecture))
		}

		// Only the short form of a tmpfs can be printed with its mode.
		s.Volumes = slices.DeleteFunc(s.Volumes, func(v types.ServiceVolumeConfig) bool {
			mode := extra.tmpfsModes[v.Target]
			if v.Tmpfs == nil || mode == 0 {
				return false
			}

			entry := fmt.Sprintf("%s:mode=%o,size=%d", v.Target, mode, v.Tmpfs.Size)
			if v.ReadOnly {
				entry += ",ro"
			}

			s.Tmpfs = append(s.Tmpfs, entry)
			return true
		})
	}

	for name, on := range a.ipv6 {
		n := cfg.Networks[name]
		n.Extras = withEntry(n.Extras, "enable_ipv6", on)
		cfg.Networks[name] = n
	}

	for name, o := range cfg.Secrets {
		if a.hasCommand(name) || slices.Contains(a.generated, name) && o.File == os.DevNull {
			o.File = ""
		}
		cfg.Secrets[name] = types.SecretConfig(a.restoreInline("secret/"+name, types.FileObjectConfig(o)))
	}
	for name, o := range cfg.Configs {
		cfg.Configs[name] = types.ConfigObjConfig(a.restoreInline("config/"+name, types.FileObjectConfig(o)))
	}
}

func (a *adapter) restoreInline(id string, o types.FileObjectConfig) types.FileObjectConfig {
	if content, ok := a.inline[id]; ok && o.File == os.DevNull {
		o.File = ""
		o.Extras = withEntry(o.Extras, content.key, content.value)
	}
	return o
}

// withEntry returns a copy of m, which may be nil, with one more entry.
func withEntry(m map[string]any, key string, value any) map[string]any {
	out := map[string]any{key: value}
	maps.Copy(out, m)
	return out
}
