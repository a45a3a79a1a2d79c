package labels

import (
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// maxIndex limits N in a label such as tls.domains[N].main.
const maxIndex = 99

// decode stores value in the part of v that path names. A path element is a map key or, in any case, a field's name.
// The tag `label:"x"` gives a field a second name, and `label:"-"` hides it.
func decode(v reflect.Value, path []string, value string) error {
	switch kind := v.Kind(); {
	case kind == reflect.Pointer:
		return decodePointer(v, path, value)
	case len(path) == 0:
		return decodeValue(v, value)
	case kind == reflect.Map:
		return decodeEntry(v, path, value)
	case kind == reflect.Struct:
		return decodeField(v, path, value)
	}
	return fmt.Errorf("unexpected %q", path[0])
}

func decodePointer(v reflect.Value, path []string, value string) error {
	isSwitch := len(path) == 0 && v.Type().Elem().Kind() == reflect.Struct // as in tls=true
	if isSwitch && value != "" {
		if on, err := parseBool(value); !on {
			return err
		}
	}

	if v.IsNil() {
		v.Set(reflect.New(v.Type().Elem()))
	}
	if isSwitch {
		return nil
	}

	return decode(v.Elem(), path, value)
}

var errIncomplete = errors.New("the label's name is incomplete")

func decodeEntry(v reflect.Value, path []string, value string) error {
	entry := reflect.New(v.Type().Elem()).Elem()
	if path[0] == "" || len(path) == 1 && entry.Kind() == reflect.Pointer {
		return errIncomplete
	}

	if v.IsNil() {
		v.Set(reflect.MakeMap(v.Type()))
	}

	// Names are case-insensitive, so that a typo in routers.Web.middlewares does not drop a login.
	key := reflect.ValueOf(strings.ToLower(path[0]))
	if old := v.MapIndex(key); old.IsValid() {
		entry.Set(old)
	}

	err := decode(entry, path[1:], value)
	v.SetMapIndex(key, entry)
	return err
}

func decodeField(v reflect.Value, path []string, value string) error {
	name, index, indexed := strings.Cut(path[0], "[")

	var known []string
	for field, fieldValue := range v.Fields() {
		alias := field.Tag.Get("label")
		if alias == "-" || !field.IsExported() {
			continue
		}

		known = append(known, strings.ToLower(field.Name))
		if name == "" || !strings.EqualFold(name, field.Name) && !strings.EqualFold(name, alias) {
			continue
		}
		if !indexed {
			return decode(fieldValue, path[1:], value)
		}

		i, err := strconv.Atoi(strings.TrimSuffix(index, "]"))
		if err != nil || i < 0 || i > maxIndex || fieldValue.Kind() != reflect.Slice || len(path) == 1 {
			return fmt.Errorf("invalid index in %q", path[0])
		}

		for fieldValue.Len() <= i {
			fieldValue.Set(reflect.Append(fieldValue, reflect.Zero(field.Type.Elem())))
		}
		return decode(fieldValue.Index(i), path[1:], value)
	}

	return fmt.Errorf("the edge does not support %q here, only %s", name, strings.Join(known, ", "))
}

func decodeValue(v reflect.Value, value string) (err error) {
	switch dst := v.Addr().Interface().(type) {
	case *string:
		*dst = value
	case *bool:
		*dst, err = parseBool(value)
	case *netip.Prefix:
		*dst, err = httproute.ParseSubnet(value)
	case *time.Duration:
		*dst, err = parseDuration(value)
	case *httproute.Interval:
		*dst, err = parseInterval(value)
	case *int:
		*dst, err = strconv.Atoi(value)
		if err != nil {
			return fmt.Errorf("%q is not a whole number", value)
		}
	case *uint16:
		port, err := strconv.ParseUint(value, 10, 16)
		if err != nil || port == 0 {
			return fmt.Errorf("%q is not a port from 1 to 65535", value)
		}
		*dst = uint16(port)
	case *[]string, *[]netip.Prefix:
		return decodeList(v, value)
	default:
		return errIncomplete
	}
	return err
}

func decodeList(v reflect.Value, list string) error {
	for item := range strings.SplitSeq(list, ",") {
		item = strings.TrimSpace(item)
		if item == "" {
			continue
		}

		v.Set(reflect.Append(v, reflect.Zero(v.Type().Elem())))
		if err := decodeValue(v.Index(v.Len()-1), item); err != nil {
			return err
		}
	}
	return nil
}

func parseBool(value string) (bool, error) {
	on, err := strconv.ParseBool(strings.ToLower(strings.TrimSpace(value)))
	if err != nil {
		return false, fmt.Errorf("%q must be true or false", value)
	}
	return on, nil
}

// parseInterval parses a duration. As in Traefik, a bare number means seconds.
func parseInterval(value string) (httproute.Interval, error) {
	if _, err := strconv.Atoi(value); err == nil {
		value += "s"
	}

	d, err := time.ParseDuration(value)
	if err != nil {
		return 0, fmt.Errorf("%q is not a duration such as 30s or 1m", value)
	}

	return httproute.Interval(d), nil
}

// parseDuration parses a positive duration.
func parseDuration(value string) (time.Duration, error) {
	d, err := parseInterval(value)
	if err == nil && d <= 0 {
		err = fmt.Errorf("%q is not a duration above zero, such as 30s or 1m", value)
	}
	return time.Duration(d), err
}
