package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/schema"

	"shoal.dev/shoal/internal/api/httpapi/openapi"
	"shoal.dev/shoal/internal/cluster"
)

const labelsPage = "reference/labels.md"

type object = map[string]any

func generateLabelsPage() ([]byte, error) {
	tables := map[string]table{}
	for _, group := range cluster.LabelTable() {
		rows := table{{"Label", "On", "Values", "Default", "Effect"}}
		for _, l := range group.Labels {
			rows = append(rows, []string{formatCode(l.Name), formatPlaces(l.On), formatValues(l), l.Default, l.Summary})
		}
		tables[group.Title] = rows
	}
	return replaceTables(labelsPage, tables)
}

func formatPlaces(places []cluster.LabelPlace) string {
	var names []string
	for _, place := range places {
		// A place is worded for messages, as in "the service (deploy.labels, or --label)".
		name, _, _ := strings.Cut(string(place), " (")
		_, name, _ = strings.Cut(name, " ")
		names = append(names, name)
	}
	return strings.Join(names, ", ")
}

func formatValues(label cluster.LabelInfo) string {
	if len(label.Choices) == 0 {
		return label.Values
	}
	return formatCode(strings.Join(label.Choices, "`, `"))
}

// labelOwners lists the definitions in Compose's schema whose key "labels" can hold Shoal's labels.
var labelOwners = map[string]cluster.LabelPlace{
	"deployment":     cluster.OnService,
	"container_spec": cluster.OnContainer,
	"volume":         cluster.OnVolume,
	"network":        cluster.OnNetwork,
	"secret":         cluster.OnSecret,
	"config":         cluster.OnConfig,

	"container_spec/properties/volumes/items/oneOf/1/properties/volume": cluster.OnVolume,
}

// generateComposeSchema returns Compose's schema with Shoal's labels. It includes that schema instead of referring to
// it, so that an editor needs no network.
func generateComposeSchema() ([]byte, error) {
	var root object
	if err := json.Unmarshal([]byte(schema.Schema), &root); err != nil {
		return nil, err
	}

	delete(root, "$id") // an editor may know the original by that name
	root["title"] = "Compose file for Shoal"
	root["$comment"] = "Generated from the schema of the Compose Specification (github.com/compose-spec/compose-go, " +
		"Apache License 2.0), with Shoal's labels and keys added."

	for owner, place := range labelOwners {
		labels := findObject(root, "$defs/"+owner+"/properties/labels")
		if labels == nil {
			return nil, fmt.Errorf("the schema of Compose files has no labels in %s: update labelOwners", owner)
		}

		delete(labels, "$ref")
		labels["oneOf"] = describeLabels(place)
	}

	maps.Copy(findObject(root, "$defs/secret/properties"), secretExtensions)
	findObject(root, "properties")["x-shoal-permissions"] = permissionsExtension
	return encodeJSON(root)
}

var permissionsExtension = object{
	"type":        "object",
	"description": "The modes and owners that the project's files get in containers, by relative path.",
	"additionalProperties": object{
		"type":                 "object",
		"additionalProperties": false,
		"properties": object{
			"mode":  object{"type": []string{"string", "integer"}, "description": "An octal mode, such as 0600."},
			"owner": object{"type": []string{"string", "integer"}, "description": "UID or UID:GID."},
		},
	},
}

// secretExtensions holds the keys that Shoal adds to a secret.
var secretExtensions = object{
	"x-command": object{
		"type":        []string{"string", "array"},
		"description": "A command whose output is the secret's value.",
	},
	"x-generate": object{
		"type":        []string{"boolean", "string"},
		"description": "With true, Shoal generates a random value for the secret, and keeps that value.",
	},
}

// findObject returns the object at a path of keys and indexes in decoded JSON, or nil.
func findObject(value any, location string) object {
	for key := range strings.SplitSeq(location, "/") {
		list, _ := value.([]any)
		if i, err := strconv.Atoi(key); err == nil && i < len(list) {
			value = list[i]
			continue
		}

		parent, _ := value.(object)
		value = parent[key]
	}

	found, _ := value.(object)
	return found
}

// describeLabels returns the schemas of an object's labels as a mapping and as a list. Other labels stay allowed.
func describeLabels(place cluster.LabelPlace) []object {
	properties, patterns := object{}, object{}
	var listItems []string
	for _, group := range cluster.LabelTable() {
		if group.IsManaged {
			continue
		}

		for _, label := range group.LabelsOn(place) {
			value := describeValue(label)
			if name, hasPort := strings.CutSuffix(label.Name, cluster.LabelPortPlaceholder); hasPort {
				patterns["^"+regexp.QuoteMeta(name+".")+"[0-9]"] = value
				continue
			}
			properties[label.Name] = value
			listItems = append(listItems, label.Name+"=")
		}
	}

	return []object{
		{"type": "object", "properties": properties, "patternProperties": patterns},
		{"type": "array", "uniqueItems": true, "items": object{"type": "string", "examples": listItems}},
	}
}

// describeValue returns the schema of a label's value. It suggests the choices but allows any text, because a value
// can be a variable such as ${STICKY}.
func describeValue(label cluster.LabelInfo) object {
	// Editors suggest true and false wherever a boolean is allowed, so only switches get that type.
	types := []string{"string", "number"}
	if slices.Contains(label.Choices, "true") || slices.Contains(label.Choices, "on") {
		types = append(types, "boolean")
	}

	value := object{"type": types, "description": explainLabel(label)}
	if len(label.Choices) > 0 {
		value["examples"] = label.Choices
	}
	return value
}

// pageLink matches a link to a page of the manual, and captures the page and the section.
var pageLink = regexp.MustCompile(`\]\(([^)#]+)\.md(#[^)]*)?\)`)

// explainLabel returns the plain text that an editor shows for a label.
func explainLabel(label cluster.LabelInfo) string {
	paragraphs := []string{label.Summary + ".", "Values: " + formatValues(label)}
	if label.Default != "" {
		paragraphs = append(paragraphs, "Default: "+label.Default)
	}

	guide := "labels"
	if link := pageLink.FindStringSubmatch(label.Summary); link != nil {
		guide = strings.TrimPrefix(path.Join("reference", link[1]), "guides/") + link[2]
	}
	paragraphs = append(paragraphs, "Guide: shoal docs "+guide)
	return strings.ReplaceAll(openapi.RemoveLinks(strings.Join(paragraphs, "\n\n")), "`", "")
}
