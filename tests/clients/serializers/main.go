// Confluent's serializers for Go. ../python/with_serializers.py describes the input and the output.
package main

import (
	"encoding/base64"
	"encoding/json"
	"os"

	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type job struct {
	Topic, Format, Schema string
	Row                   json.RawMessage
	Value                 []byte
}

type order struct {
	ID       int `avro:"id" json:"id"`
	Discount int `avro:"discount" json:"discount,omitempty"`
	Price    int `avro:"price" json:"price"`
}

func main() {
	var jobs []job
	check(json.NewDecoder(os.Stdin).Decode(&jobs))

	config := schemaregistry.NewConfig(os.Args[1])
	config.RetriesWaitMs, config.RetriesMaxWaitMs = 10, 50
	client := must(schemaregistry.NewClient(config))

	var results []any
	for _, job := range jobs {
		if job.Value == nil {
			results = append(results, write(client, job))
		} else {
			results = append(results, read(client, job))
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(results))
}

func write(client schemaregistry.Client, job job) []byte {
	if job.Format == "PROTOBUF" {
		message := newMessage(job.Schema)
		check(protojson.Unmarshal(job.Row, message))
		return must(must(protobuf.NewSerializer(client, serde.ValueSerde, protobuf.NewSerializerConfig())).Serialize(job.Topic, message))
	}

	var row order
	check(json.Unmarshal(job.Row, &row))
	must(client.Register(job.Topic+"-value", schemaregistry.SchemaInfo{SchemaType: job.Format, Schema: job.Schema}, false))

	if job.Format == "AVRO" {
		config := avrov2.NewSerializerConfig()
		config.AutoRegisterSchemas, config.UseLatestVersion = false, true
		return must(must(avrov2.NewSerializer(client, serde.ValueSerde, config)).Serialize(job.Topic, &row))
	}
	config := jsonschema.NewSerializerConfig()
	config.AutoRegisterSchemas, config.UseLatestVersion = false, true
	return must(must(jsonschema.NewSerializer(client, serde.ValueSerde, config)).Serialize(job.Topic, &row))
}

func read(client schemaregistry.Client, job job) any {
	var row order
	switch job.Format {
	case "AVRO":
		check(must(avrov2.NewDeserializer(client, serde.ValueSerde, avrov2.NewDeserializerConfig())).DeserializeInto(job.Topic, job.Value, &row))
	case "JSON":
		check(must(jsonschema.NewDeserializer(client, serde.ValueSerde, jsonschema.NewDeserializerConfig())).DeserializeInto(job.Topic, job.Value, &row))
	default:
		deserializer := must(protobuf.NewDeserializer(client, serde.ValueSerde, protobuf.NewDeserializerConfig()))
		check(deserializer.ProtoRegistry.RegisterMessage(newMessage(job.Schema).Type()))
		return json.RawMessage(must(protojson.Marshal(must(deserializer.Deserialize(job.Topic, job.Value)).(proto.Message))))
	}
	return row
}

func newMessage(schema string) *dynamicpb.Message {
	var file descriptorpb.FileDescriptorProto
	check(proto.Unmarshal(must(base64.StdEncoding.DecodeString(schema)), &file))
	return dynamicpb.NewMessage(must(protodesc.NewFile(&file, nil)).Messages().ByName("Order"))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
