package waltz.client;

import com.fasterxml.jackson.annotation.JsonTypeInfo;
import java.util.Collection;
import tools.jackson.core.JsonGenerator;
import tools.jackson.core.JsonParser;
import tools.jackson.core.JsonToken;
import tools.jackson.core.type.WritableTypeId;
import tools.jackson.databind.BeanDescription;
import tools.jackson.databind.BeanProperty;
import tools.jackson.databind.DeserializationConfig;
import tools.jackson.databind.DeserializationContext;
import tools.jackson.databind.JavaType;
import tools.jackson.databind.SerializationContext;
import tools.jackson.databind.ValueDeserializer;
import tools.jackson.databind.cfg.MapperConfig;
import tools.jackson.databind.deser.Deserializers;
import tools.jackson.databind.introspect.Annotated;
import tools.jackson.databind.introspect.AnnotatedClass;
import tools.jackson.databind.introspect.NopAnnotationIntrospector;
import tools.jackson.databind.jsontype.NamedType;
import tools.jackson.databind.jsontype.TypeDeserializer;
import tools.jackson.databind.jsontype.TypeIdResolver;
import tools.jackson.databind.jsontype.TypeSerializer;
import tools.jackson.databind.jsontype.impl.StdTypeResolverBuilder;
import tools.jackson.databind.module.SimpleModule;

/**
 * Stores a field that is a sealed interface as serde stores an enum. An interface with Jackson's {@code @JsonTypeInfo}
 * keeps that form.
 */
final class JsonVariants extends SimpleModule {
    private static final long serialVersionUID = 1;

    @Override
    public void setupModule(SetupContext context) {
        context.appendAnnotationIntrospector(new NopAnnotationIntrospector() {
            private static final long serialVersionUID = 1;

            @Override
            public Object findTypeResolverBuilder(MapperConfig<?> config, Annotated element) {
                return element instanceof AnnotatedClass type && hasVariants(type) ? new Naming() : null;
            }
        });
        context.addDeserializers(new Deserializers.Base() {
            @Override
            public boolean hasDeserializerFor(DeserializationConfig config, Class<?> type) {
                return Variants.isSealedInterface(type);
            }

            @Override
            public ValueDeserializer<?> findBeanDeserializer(JavaType type, DeserializationConfig config,
                BeanDescription.Supplier bean) {
                return hasVariants(bean.getClassInfo()) ? new VariantReader(new Variants(type.getRawClass())) : null;
            }
        });
    }

    private static boolean hasVariants(AnnotatedClass type) {
        return Variants.isSealedInterface(type.getRawType()) && !type.hasAnnotation(JsonTypeInfo.class);
    }

    private static final class Naming extends StdTypeResolverBuilder {
        @Override
        public TypeSerializer buildTypeSerializer(SerializationContext context, JavaType base,
            Collection<NamedType> subtypes) {
            return new NameWriter(new Variants(base.getRawClass()));
        }

        /** {@link VariantReader} reads the name. */
        @Override
        public TypeDeserializer buildTypeDeserializer(DeserializationContext context, JavaType base,
            Collection<NamedType> subtypes) {
            return null;
        }
    }

    private static final class NameWriter extends TypeSerializer {
        private final Variants variants;

        NameWriter(Variants variants) {
            this.variants = variants;
        }

        @Override
        public NameWriter forProperty(SerializationContext context, BeanProperty property) {
            return this;
        }

        @Override
        public JsonTypeInfo.As getTypeInclusion() {
            return JsonTypeInfo.As.WRAPPER_OBJECT;
        }

        @Override
        public String getPropertyName() {
            return null;
        }

        @Override
        public TypeIdResolver getTypeIdResolver() {
            return null;
        }

        @Override
        public WritableTypeId writeTypePrefix(JsonGenerator generator, SerializationContext context,
            WritableTypeId id) {
            id.id = variants.nameOf(id.forValue);
            if (Variants.hasNoFields(id.forValue.getClass())) {
                generator.writeString((String) id.id);
                return id;
            }
            return generator.writeTypePrefix(id);
        }

        @Override
        public WritableTypeId writeTypeSuffix(JsonGenerator generator, SerializationContext context,
            WritableTypeId id) {
            return Variants.hasNoFields(id.forValue.getClass()) ? id : generator.writeTypeSuffix(id);
        }
    }

    private static final class VariantReader extends ValueDeserializer<Object> {
        private final Variants variants;

        VariantReader(Variants variants) {
            this.variants = variants;
        }

        @Override
        public Object deserialize(JsonParser parser, DeserializationContext context) {
            boolean isNameAlone = parser.hasToken(JsonToken.VALUE_STRING);
            String name = isNameAlone ? parser.getString()
                : parser.isExpectedStartObjectToken() ? parser.nextName() : null;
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
}
