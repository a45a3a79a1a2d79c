package compose

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// applyExtends replaces each service of doc, which is a file's content, by its merge with those that it extends.
// included is the document of the projects that the file includes.
func (a *adapter) applyExtends(file sourceFile, doc, included map[string]any) {
	file.included = mappingAt(included, "services")
	services := mappingAt(doc, "services")
	for _, name := range slices.Sorted(maps.Keys(services)) {
		if mappingAt(services, name)["extends"] != nil {
			services[name] = mappingAt(a.extendService(file, name, name, nil), "services")[name]
		}
	}

	a.scope = file.scope
}

// extendService returns a document with one service, called heir: a service of the file merged into those that it
// extends. chain holds the services that led to it.
func (a *adapter) extendService(file sourceFile, service, heir string, chain []string) map[string]any {
	layer := cutService(file, service, heir)
	a.scope = file.scope
	applyTags(layer.root, layer.dict, nil)
	a.prepare(&layer)

	doc := map[string]any{}
	if own := mappingAt(layer.dict, "services", heir); own["extends"] != nil {
		r := referrer{layer, []string{"services", heir, "extends"}}
		chain = append(slices.Clip(chain), describeService(file, service))
		baseFile, base, err := a.findBase(file, own["extends"])
		if err == nil {
			err = checkChain(chain, describeService(baseFile, base))
		}

		switch {
		case err != nil:
			a.fail(r, fmt.Sprintf("services.%s.extends: %v", service, err))
		case a.admit(r, []any{mappingAt(baseFile.written, "services")[base], baseFile.included[base]}):
			doc = a.extendService(baseFile, base, heir, chain)
		}

		delete(own, "extends")
	}

	if base := mappingOf(file.included[service]); base != nil && service != heir { // expandFile merges the heir's own
		a.mergeFile(doc, map[string]any{"services": map[string]any{heir: base}})
	}

	applyTags(layer.root, cloneValue(layer.written), doc)
	a.sources = append(a.sources, layer)
	a.mergeFile(doc, layer.dict)
	return doc
}

func describeService(file sourceFile, service string) string {
	return service + " in " + file.name
}

// cutService returns a file that has only one service of the given one, called heir, on the same lines. Findings about
// the heir are then placed as they are after any merge of files.
func cutService(file sourceFile, service, heir string) sourceFile {
	sectionKey, section := findEntry(file.root, "services")
	key, definition := findEntry(section, service)
	mapping := func(like *yaml.Node, key string, value *yaml.Node) *yaml.Node {
		k := &yaml.Node{Kind: yaml.ScalarNode, Value: key}
		if like != nil {
			k.Line = like.Line
		}

		return &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{k, value}}
	}
	if definition == nil { // the file only includes the service
		definition = &yaml.Node{}
	}

	file.root = mapping(sectionKey, "services", mapping(key, heir, definition))
	file.written = map[string]any{"services": map[string]any{heir: mappingAt(file.written, "services")[service]}}
	file.dict = cloneValue(file.written)
	return file
}

// findBase returns the service that a value of extends in the file names, and the file that has it.
func (a *adapter) findBase(file sourceFile, extends any) (baseFile sourceFile, base string, err error) {
	long := mappingOf(extends)
	if long == nil {
		long = map[string]any{"service": extends}
	}

	for _, key := range slices.Sorted(maps.Keys(long)) {
		if key != "service" && key != "file" && !strings.HasPrefix(key, "x-") {
			return file, "", fmt.Errorf("%s is not one of service and file", key)
		}
	}

	_, hasService := long["service"].(string)
	_, hasFile := long["file"].(string)
	if !hasService || !hasFile && long["file"] != nil {
		return file, "", errors.New("write it like {file: common.yaml, service: web}")
	}

	base, baseFile = a.text(long["service"]), file
	if hasFile {
		baseFile, err = a.openReferenced(file.scope.dir, a.text(long["file"]))
		if err != nil {
			return file, "", err
		}

		baseFile.scope = scope{dir: filepath.Dir(baseFile.path), vars: file.scope.vars}
	}

	definition, ok := mappingAt(baseFile.written, "services")[base]
	switch {
	case !ok && baseFile.included[base] == nil:
		return file, "", fmt.Errorf("%s has no service %q", baseFile.name, base)
	case definition != nil && mappingOf(definition) == nil:
		return file, "", fmt.Errorf("service %q of %s is not a mapping", base, baseFile.name)
	}

	return baseFile, base, nil
}
