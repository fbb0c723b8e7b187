package waltz.client;

import com.fasterxml.jackson.annotation.JsonAutoDetect.Visibility;
import com.fasterxml.jackson.annotation.JsonSetter;
import com.fasterxml.jackson.annotation.Nulls;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.RecordComponent;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import tools.jackson.core.json.JsonWriteFeature;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.MapperFeature;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.PropertyNamingStrategies;
import tools.jackson.databind.cfg.CoercionAction;
import tools.jackson.databind.cfg.CoercionInputShape;
import tools.jackson.databind.cfg.EnumFeature;
import tools.jackson.databind.cfg.MapperConfig;
import tools.jackson.databind.introspect.Annotated;
import tools.jackson.databind.introspect.AnnotatedParameter;
import tools.jackson.databind.introspect.NopAnnotationIntrospector;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.module.SimpleModule;
import tools.jackson.databind.type.LogicalType;

/** Configures Jackson for typed entities. The application's own mappers have no effect on the log. */
final class JsonMappers {
    private JsonMappers() {
    }

    /** Writes the JSON that all languages share. It ignores unknown fields, which {@link ChangeCodec} finds. */
    static ObjectMapper forChanges() {
        JsonMapper.Builder builder = common().addModule(JsonScalars.shared())
            .disable(MapperFeature.ALLOW_COERCION_OF_SCALARS)
            .withCoercionConfig(LogicalType.Textual, text -> Stream
                .of(CoercionInputShape.Integer, CoercionInputShape.Float, CoercionInputShape.Boolean)
                .forEach(shape -> text.setCoercion(shape, CoercionAction.Fail)));
        return builder.addModule(new RequiredComponents()).build();
    }

    /** Writes snapshots, which only Java reads. */
    static ObjectMapper forStates() {
        return common().addModule(JsonScalars.exact()).enable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
            .build();
    }

    private static JsonMapper.Builder common() {
        // Sets and maps keep their stored order. Jackson would choose a HashSet, an EnumSet or an EnumMap.
        SimpleModule ordered = new SimpleModule("ordered").addAbstractTypeMapping(Set.class, LinkedHashSet.class)
            .addAbstractTypeMapping(Map.class, LinkedHashMap.class);
        return JsonMapper.builder().addModule(ordered).addModule(new JsonVariants())
            .propertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE)
            // A method such as `isPaid` is not a field.
            .changeDefaultVisibility(visible -> visible.withGetterVisibility(Visibility.NONE)
                .withIsGetterVisibility(Visibility.NONE).withSetterVisibility(Visibility.NONE)
                .withFieldVisibility(Visibility.ANY))
            .enable(MapperFeature.ALLOW_FINAL_FIELDS_AS_MUTATORS).disable(MapperFeature.SORT_PROPERTIES_ALPHABETICALLY)
            // The stored form must not depend on the compiler's flags, or on the `toString` of an enum.
            .disable(MapperFeature.DETECT_PARAMETER_NAMES)
            .disable(EnumFeature.READ_ENUMS_USING_TO_STRING, EnumFeature.WRITE_ENUMS_USING_TO_STRING)
            .enable(EnumFeature.FAIL_ON_NUMBERS_FOR_ENUMS).disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT)
            // `RequiredComponents` decides what may be missing, and `TypedJson` looks for trailing JSON.
            .disable(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES, DeserializationFeature.FAIL_ON_TRAILING_TOKENS)
            .disable(JsonWriteFeature.WRITE_HEX_UPPER_CASE);
    }

    /** Refuses a missing or null component of a record unless it is optional, as Rust and Python do. */
    private static final class RequiredComponents extends SimpleModule {
        private static final long serialVersionUID = 1;

        @Override
        public void setupModule(SetupContext context) {
            context.appendAnnotationIntrospector(new NopAnnotationIntrospector() {
                private static final long serialVersionUID = 1;

                @Override
                public JsonSetter.Value findSetterInfo(MapperConfig<?> config, Annotated member) {
                    return member instanceof AnnotatedParameter parameter && isRequired(parameter)
                        ? JsonSetter.Value.forValueNulls(Nulls.FAIL) : JsonSetter.Value.empty();
                }
            });
        }

        private static boolean isRequired(AnnotatedParameter parameter) {
            RecordComponent[] components = parameter.getDeclaringClass().getRecordComponents();
            if (components == null || components.length != parameter.getOwner().getParameterCount()) {
                return false;
            }
            RecordComponent component = components[parameter.getIndex()];
            return component.getType() != Optional.class
                && Stream.<AnnotatedElement>of(component, component.getAccessor(), component.getAnnotatedType())
                    .flatMap(element -> Arrays.stream(element.getAnnotations()))
                    .noneMatch(annotation -> annotation.annotationType().getSimpleName().equals("Nullable"));
        }
    }
}
