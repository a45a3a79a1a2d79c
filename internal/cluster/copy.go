package cluster

import (
	"encoding"
	"reflect"

	"github.com/moby/moby/api/types/swarm"
)

var textMarshaler = reflect.TypeFor[encoding.TextMarshaler]()

// deepCopy returns a deep copy of v. Text marshalers (times, addresses, prefixes) are immutable and copied by value.
func deepCopy[T any](v T) T {
	out := reflect.New(reflect.TypeOf(v)).Elem()
	copyInto(out, reflect.ValueOf(v))
	return out.Interface().(T)
}

func copyInto(dst, src reflect.Value) {
	if src.Type().Implements(textMarshaler) {
		dst.Set(src)
		return
	}

	switch src.Kind() {
	case reflect.Pointer:
		if src.IsNil() {
			return
		}

		dst.Set(reflect.New(src.Type().Elem()))
		copyInto(dst.Elem(), src.Elem())
	case reflect.Struct:
		dst.Set(src)
		for i := range src.NumField() {
			if src.Type().Field(i).IsExported() {
				copyInto(dst.Field(i), src.Field(i))
			}
		}
	case reflect.Slice:
		if src.IsNil() {
			return
		}

		dst.Set(reflect.MakeSlice(src.Type(), src.Len(), src.Len()))
		if src.Type().Elem().Kind() == reflect.Uint8 { // fast path: a config can hold a megabyte
			reflect.Copy(dst, src)
			return
		}

		for i := range src.Len() {
			copyInto(dst.Index(i), src.Index(i))
		}
	case reflect.Map:
		if src.IsNil() {
			return
		}

		dst.Set(reflect.MakeMapWithSize(src.Type(), src.Len()))
		for k, v := range src.Seq2() {
			c := reflect.New(v.Type()).Elem()
			copyInto(c, v)
			dst.SetMapIndex(k, c)
		}
	default:
		dst.Set(src)
	}
}

// ShallowCopy copies the record's top level, at a fraction of the cost of [Object.Clone]. The caller may assign to
// the copy's fields but must not modify what they refer to.
func ShallowCopy[T Object](o T) T {
	v := reflect.ValueOf(o)
	out := reflect.New(v.Type().Elem())
	out.Elem().Set(v.Elem())
	return out.Interface().(T)
}

// StateOf returns a shallow copy of a node, service or task with only its ID, versions and state part. It returns
// other records unchanged.
func StateOf(o Object) Object {
	var n Object
	switch o := o.(type) {
	case *Node:
		n = &Node{Node: swarm.Node{ID: o.ID}}
	case *Service:
		n = &Service{Service: swarm.Service{ID: o.ID}}
	case *Task:
		n = &Task{Task: swarm.Task{ID: o.ID}}
	default:
		return o
	}

	*n.GetMeta() = *o.GetMeta()
	*n.GetStateVersion() = *o.GetStateVersion()
	n.MergeState(o)
	return n
}

// Reservations returns the resources that a task with this spec reserves on its node.
func Reservations(s *swarm.TaskSpec) swarm.Resources {
	if s.Resources == nil || s.Resources.Reservations == nil {
		return swarm.Resources{}
	}
	return *s.Resources.Reservations
}
