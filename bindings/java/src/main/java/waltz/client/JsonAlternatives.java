package waltz.client;

import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.core.type.WritableTypeId;
import com.fasterxml.jackson.databind.BeanDescription;
import com.fasterxml.jackson.databind.BeanProperty;
import com.fasterxml.jackson.databind.DeserializationConfig;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonSerializer;
import com.fasterxml.jackson.databind.SerializationConfig;
import com.fasterxml.jackson.databind.SerializerProvider;
import com.fasterxml.jackson.databind.cfg.MapperConfig;
import com.fasterxml.jackson.databind.deser.Deserializers;
import com.fasterxml.jackson.databind.introspect.AnnotatedClass;
import com.fasterxml.jackson.databind.introspect.NopAnnotationIntrospector;
import com.fasterxml.jackson.databind.jsontype.NamedType;
import com.fasterxml.jackson.databind.jsontype.TypeDeserializer;
import com.fasterxml.jackson.databind.jsontype.TypeResolverBuilder;
import com.fasterxml.jackson.databind.jsontype.TypeSerializer;
import com.fasterxml.jackson.databind.jsontype.impl.AsWrapperTypeSerializer;
import com.fasterxml.jackson.databind.jsontype.impl.StdTypeResolverBuilder;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.ser.Serializers;
import java.io.IOException;
import java.util.Collection;
import java.util.Optional;

/**
 * Stores a field that is a sealed interface or an {@code Optional} as serde stores an enum or an {@code Option}. An
 * interface with Jackson's {@code @JsonTypeInfo} keeps that form.
 */
final class JsonAlternatives extends SimpleModule {
    private static final long serialVersionUID = 1;

    @Override
    public void setupModule(SetupContext context) {
        context.appendAnnotationIntrospector(new NopAnnotationIntrospector() {
            private static final long serialVersionUID = 1;

            @Override
            public TypeResolverBuilder<?> findTypeResolver(MapperConfig<?> config, AnnotatedClass type, JavaType base) {
                return hasVariants(base) ? new Naming() : null;
            }
        });
        context.addSerializers(new Serializers.Base() {
            @Override
            public JsonSerializer<?> findSerializer(SerializationConfig config, JavaType type, BeanDescription bean) {
                return type.hasRawClass(Optional.class) ? new OptionalWriter(type.containedTypeOrUnknown(0)) : null;
            }
        });
        context.addDeserializers(new Deserializers.Base() {
            @Override
            public JsonDeserializer<?> findBeanDeserializer(JavaType type, DeserializationConfig config,
                BeanDescription bean) {
                if (type.hasRawClass(Optional.class)) {
                    return new OptionalReader(type.containedTypeOrUnknown(0));
                }
                return hasVariants(type) ? new VariantReader(new Variants(type.getRawClass())) : null;
            }
        });
    }

    private static boolean hasVariants(JavaType type) {
        Class<?> raw = type.getRawClass();
        return Variants.isSealedInterface(raw) && !raw.isAnnotationPresent(JsonTypeInfo.class);
    }

    private static final class Naming extends StdTypeResolverBuilder {
        @Override
        public TypeSerializer buildTypeSerializer(SerializationConfig config, JavaType base,
            Collection<NamedType> subtypes) {
            return new NameWriter(new Variants(base.getRawClass()));
        }

        /** {@link VariantReader} reads the name. */
        @Override
        public TypeDeserializer buildTypeDeserializer(DeserializationConfig config, JavaType base,
            Collection<NamedType> subtypes) {
            return null;
        }
    }

    private static final class NameWriter extends AsWrapperTypeSerializer {
        private final Variants variants;

        NameWriter(Variants variants) {
            super(null, null);
            this.variants = variants;
        }

        @Override
        public NameWriter forProperty(BeanProperty property) {
            return this;
        }

        @Override
        public WritableTypeId writeTypePrefix(JsonGenerator generator, WritableTypeId id) throws IOException {
            id.id = variants.nameOf(id.forValue);
            if (Variants.hasNoFields(id.forValue.getClass())) {
                generator.writeString((String) id.id);
                return id;
            }
            return generator.writeTypePrefix(id);
        }

        @Override
        public WritableTypeId writeTypeSuffix(JsonGenerator generator, WritableTypeId id) throws IOException {
            return Variants.hasNoFields(id.forValue.getClass()) ? id : generator.writeTypeSuffix(id);
        }
    }

    private static final class VariantReader extends JsonDeserializer<Object> {
        private final Variants variants;

        VariantReader(Variants variants) {
            this.variants = variants;
        }

        @Override
        public Object deserialize(JsonParser parser, DeserializationContext context) throws IOException {
            boolean isNameAlone = parser.hasToken(JsonToken.VALUE_STRING);
            String name = isNameAlone ? parser.getText()
                : parser.isExpectedStartObjectToken() ? parser.nextFieldName() : null;
            Class<?> type = name == null ? null : variants.byName().get(name);
            if (type == null) {
                return context.reportInputMismatch(this, "it is none of %s", variants.byName().keySet());
            }
            if (isNameAlone) {
                return context.readTreeAsValue(context.getNodeFactory().objectNode(), type);
            }
            parser.nextToken();
            Object value = context.readValue(parser, type);
            return parser.nextToken() == JsonToken.END_OBJECT ? value
                : context.reportInputMismatch(this, "it has another name beside %s", name);
        }
    }

    private static final class OptionalWriter extends JsonSerializer<Optional<?>> {
        private final JavaType content;
        /** Null unless the content is a sealed interface. */
        private final NameWriter names;

        OptionalWriter(JavaType content) {
            this.content = content;
            names = hasVariants(content) ? new NameWriter(new Variants(content.getRawClass())) : null;
        }

        @Override
        public void serialize(Optional<?> optional, JsonGenerator generator, SerializerProvider provider)
            throws IOException {
            Object value = optional.orElse(null);
            if (value == null) {
                generator.writeNull();
            } else if (names != null) {
                provider.findValueSerializer(value.getClass()).serializeWithType(value, generator, provider, names);
            } else if (content.isJavaLangObject()) {
                provider.defaultSerializeValue(value, generator);
            } else {
                provider.findTypedValueSerializer(content, true, null).serialize(value, generator, provider);
            }
        }
    }

    private static final class OptionalReader extends JsonDeserializer<Optional<?>> {
        private final JavaType content;

        OptionalReader(JavaType content) {
            this.content = content;
        }

        @Override
        public Optional<?> deserialize(JsonParser parser, DeserializationContext context) throws IOException {
            return Optional.ofNullable(context.readValue(parser, content));
        }

        @Override
        public Optional<?> getNullValue(DeserializationContext context) {
            return Optional.empty();
        }
    }
}
