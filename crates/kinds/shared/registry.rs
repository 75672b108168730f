//! Makes the enums of all resources and all steps from the list of kinds. Their methods only dispatch to the kind.

macro_rules! kinds {
    (
        resources { $( $Kind:ident($Spec:ty, $Step:ty), )+ }
        steps_only { $( $Other:ident($OtherSpec:ty, $OtherStep:ty), )+ }
    ) => {
        kinds!(@steps $( $Kind($Spec, $Step), )+ $( $Other($OtherSpec, $OtherStep), )+);

        /// A resource of any kind, as a manifest declares it.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "kebab-case")]
        pub enum ResourceSpec {
            $( #[schemars(description = <$Spec>::DOC)] $Kind($Spec), )+
        }

        /// The keys of the kinds in a resource of the manifest.
        pub const KEYS: &[&str] = &[$( <$Spec>::KEY, )+];
        /// [`ResourceKind::NOUN_WITH_ARTICLE`] of each, in the same order.
        pub const NOUNS_WITH_ARTICLE: &[&str] = &[$( <$Spec>::NOUN_WITH_ARTICLE, )+];

        /// The keys of the kinds that a check of kind `aws-status` may name.
        pub fn keys_with_status() -> Vec<&'static str> {
            let kinds = [$( (<$Spec>::KEY, <$Spec>::HAS_STATUS), )+];
            kinds.into_iter().filter_map(|(key, has_status)| has_status.then_some(key)).collect()
        }

        $( impl $Spec {
            /// The resource, if it is of this kind.
            pub const fn of(resource: &ResourceSpec) -> Option<&Self> {
                if let ResourceSpec::$Kind(resource) = resource { Some(resource) } else { None }
            }

            pub fn to_fields(&self) -> FieldMap {
                to_fields(self)
            }
        } )+

        impl ResourceSpec {
            pub const fn key(&self) -> &'static str {
                match self { $( Self::$Kind(_) => <$Spec>::KEY, )+ }
            }

            pub const fn lag_source(&self) -> Option<&'static str> {
                match self { $( Self::$Kind(_) => <$Spec>::LAG_SOURCE, )+ }
            }

            pub const fn lag_interval(&self) -> Duration {
                match self { $( Self::$Kind(_) => <$Spec>::LAG_INTERVAL, )+ }
            }

            pub const fn noun(&self) -> &'static str {
                match self { $( Self::$Kind(_) => <$Spec>::NOUN, )+ }
            }

            pub const fn import_name(&self) -> Option<&'static str> {
                match self { $( Self::$Kind(_) => <$Spec>::IMPORT_NAME, )+ }
            }

            pub const fn is_multi_writer(&self) -> bool {
                match self { $( Self::$Kind(_) => <$Spec>::MULTI_WRITER, )+ }
            }

            pub const fn has_status(&self) -> bool {
                match self { $( Self::$Kind(_) => <$Spec>::HAS_STATUS, )+ }
            }

            pub const fn database(&self) -> Option<writer::DatabaseProperties> {
                match self { $( Self::$Kind(_) => <$Spec>::DATABASE, )+ }
            }

            pub fn to_fields(&self) -> FieldMap {
                match self { $( Self::$Kind(resource) => resource.to_fields(), )+ }
            }

            pub fn names(&self) -> BTreeMap<&RegionId, String> {
                match self { $( Self::$Kind(resource) => resource.names(), )+ }
            }

            pub fn global_name(&self) -> Option<&str> {
                match self { $( Self::$Kind(resource) => resource.global_name(), )+ }
            }

            pub fn unique_ids(&self) -> Vec<(&RegionId, String)> {
                match self { $( Self::$Kind(resource) => resource.unique_ids(), )+ }
            }

            pub fn templates(&self, from: &RegionId, to: &RegionId) -> Vec<Box<dyn TemplateStep>> {
                match self { $( Self::$Kind(resource) => resource.templates(from, to), )+ }
            }

            pub fn writer<'m>(&'m self, name: &'m str, from: &'m RegionId, to: &'m RegionId) -> Option<writer::WriterResult<'m>> {
                match self { $( Self::$Kind(resource) => resource.writer(name, from, to), )+ }
            }

            pub fn warning(&self, to: &RegionId) -> Option<String> {
                match self { $( Self::$Kind(resource) => resource.warning(to), )+ }
            }

            pub fn item_count_permission(&self) -> Option<IamStatement> {
                match self { $( Self::$Kind(resource) => resource.item_count_permission(), )+ }
            }

            pub fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
                match self { $( Self::$Kind(resource) => resource.check(context, path, problems), )+ }
            }

            pub fn terraform(&self) -> Vec<terraform::TerraformResource> {
                match self { $( Self::$Kind(resource) => resource.terraform(), )+ }
            }

            pub fn permissions(&self, region: &RegionId) -> Permissions {
                match self { $( Self::$Kind(resource) => resource.permissions(region), )+ }
            }
        }
    };
    (@steps $( $Kind:ident($Spec:ty, $Step:ty), )+) => {
        /// A step of any kind. It dereferences to its [`StepSpec`].
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(untagged)]
        pub enum ResourceStep {
            $( $Kind($Step), )+
        }

        impl ResourceStep {
            /// `None`: no such kind, or parameters that do not fit it.
            pub fn from_fields(kind: &str, parameters: FieldMap) -> Option<Self> {
                $( if kind == <$Spec>::KEY {
                    return serde_json::from_value(parameters.into()).ok().map(Self::$Kind);
                } )+
                None
            }

            pub fn to_fields(&self) -> FieldMap {
                to_fields(self)
            }

            pub const fn kind(&self) -> &'static str {
                match self { $( Self::$Kind(_) => <$Spec>::KEY, )+ }
            }
        }

        impl std::ops::Deref for ResourceStep {
            type Target = dyn StepSpec;

            fn deref(&self) -> &Self::Target {
                match self { $( Self::$Kind(step) => step, )+ }
            }
        }

        $( impl From<$Step> for ResourceStep {
            fn from(step: $Step) -> Self {
                Self::$Kind(step)
            }
        } )+
    };
}
pub(crate) use kinds;
