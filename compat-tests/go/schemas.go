// franz-go's schema registry client, driven by rig/schema_clients.py. The package has no codecs, so payloads pass through as bytes.
package main

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
)

const schemaHeader = "__value_schema_id"

var framing sr.ConfluentHeader

type schemaWrite struct {
	Topic, Text string
	Type        sr.SchemaType
	Reference   struct{ Name, Subject, Text string }
	Index       []int
	Header      bool
	Payload     []byte
}

// Registers the schemas of a record, and frames it.
func (write schemaWrite) record(registry *sr.Client) (*kgo.Record, error) {
	imported, err := registry.CreateSchema(ctx, write.Reference.Subject, sr.Schema{Schema: write.Reference.Text, Type: write.Type})
	if err != nil {
		return nil, err
	}
	references := []sr.SchemaReference{{Name: write.Reference.Name, Subject: imported.Subject, Version: imported.Version}}
	created, err := registry.CreateSchema(ctx, write.Topic+"-value", sr.Schema{Schema: write.Text, Type: write.Type, References: references})
	if err != nil {
		return nil, err
	}
	if write.Header {
		guid, err := framing.AppendEncodeGUID(nil, created.GUID, write.Index)
		return &kgo.Record{Topic: write.Topic, Value: write.Payload, Headers: []kgo.RecordHeader{{Key: schemaHeader, Value: guid}}}, err
	}
	prefix, err := framing.AppendEncode(nil, created.ID, write.Index)
	return &kgo.Record{Topic: write.Topic, Value: append(prefix, write.Payload...)}, err
}

// Returns the payload of a record, with everything that a codec needs from the registry.
func resolveRecord(registry *sr.Client, record *kgo.Record) map[string]any {
	framed := record.Value
	for _, header := range record.Headers {
		if header.Key == schemaHeader {
			framed = append(append([]byte{}, header.Value...), record.Value...)
		}
	}
	id, guid, payload, err := framing.DecodeIDOrGUID(framed)
	must(err)
	var found sr.SubjectSchema
	if guid != "" {
		found, err = registry.SchemaByGUID(ctx, guid)
	} else {
		found.Schema, err = registry.SchemaByID(ctx, id)
	}
	must(err)
	var index []int
	if found.Type == sr.TypeProtobuf {
		index, payload, err = framing.DecodeIndex(payload, 10)
		must(err)
	}
	references := map[string]string{}
	for _, reference := range found.References {
		imported, err := registry.SchemaByVersion(ctx, reference.Subject, reference.Version)
		must(err)
		references[reference.Name] = imported.Schema.Schema
	}
	return map[string]any{"type": found.Type, "text": found.Schema.Schema, "references": references, "index": index, "payload": payload}
}

// Runs the job on standard input, and prints its result.
func franzSchemas() {
	var job struct {
		credentials
		URL    string
		Writes []schemaWrite
		Topics []string
		Count  int
	}
	must(json.NewDecoder(os.Stdin).Decode(&job))
	client := franz(append(job.franzOptions(), kgo.ConsumeTopics(job.Topics...), kgo.ProducerLinger(0))...)
	defer client.Close()
	opts := []sr.ClientOpt{sr.URLs(job.URL)}
	if job.CA != "" {
		opts = append(opts, sr.BasicAuth(job.User, job.Password), sr.DialTLSConfig(client.OptValue(kgo.DialTLSConfig).(*tls.Config)))
	}
	registry, err := sr.NewClient(opts...)
	must(err)

	codes, records := []int{}, []*kgo.Record{}
	for _, write := range job.Writes {
		record, err := write.record(registry)
		if rejected, ok := errors.AsType[*sr.ResponseError](err); ok {
			codes = append(codes, rejected.ErrorCode)
			continue
		}
		must(err)
		codes, records = append(codes, 0), append(records, record)
	}
	must(client.ProduceSync(ctx, records...).FirstErr())

	values := map[string][]any{}
	for seen := 0; seen < job.Count; {
		fetches := client.PollFetches(ctx)
		must(fetches.Err())
		for _, record := range fetches.Records() {
			values[record.Topic] = append(values[record.Topic], resolveRecord(registry, record))
			seen++
		}
	}
	must(json.NewEncoder(os.Stdout).Encode(map[string]any{"codes": codes, "values": values}))
}
